"""Runs before the service, as `sitecustomize`: the file `KILL_BEFORE_ACK` makes the next acknowledgement kill it."""

import os
import pathlib
import signal

from nats.aio.msg import Msg

ack_sync = Msg.ack_sync


async def kill_or_ack(self: Msg, timeout: float = 1.0) -> Msg:  # noqa: ASYNC109
    try:
        pathlib.Path(os.environ.get("KILL_BEFORE_ACK", "no such file")).unlink()  # noqa: ASYNC240
    except FileNotFoundError:
        return await ack_sync(self, timeout)
    os.kill(os.getpid(), signal.SIGKILL)
    raise AssertionError("the process is dead")


Msg.ack_sync = kill_or_ack  # type: ignore[method-assign]
