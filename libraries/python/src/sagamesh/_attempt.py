"""Limits the time of a handler without a transaction: an outside call or a cron run."""

import asyncio
import inspect
import math
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from ._database import InThread, run
from ._patience import limit
from ._queue import HangUp

T = TypeVar("T")


class Attempt:
    """One attempt of the handler `name`, which ends after `seconds`, or when the sidecar hangs up."""

    def __init__(self, name: str, seconds: float = math.inf) -> None:
        self._ends_at = time.monotonic() + limit(seconds)
        self._why = f"{name} took more than {seconds:g} s"
        self._name = name

    def seconds_left(self) -> float:
        """Raises `TimeoutError` once the attempt has ended."""
        if (left := self._ends_at - time.monotonic()) <= 0:
            raise TimeoutError(self._why)
        return left

    async def run(
        self, function: Callable[..., Any], work: Coroutine[Any, Any, T], in_thread: InThread, hang_up: HangUp | None
    ) -> T:
        """Runs `work`, which calls `function`. At the attempt's end it is cancelled if async, and else abandoned."""

        async def listen(hang_up: HangUp) -> None:
            if await hang_up() and not timeout.expired():
                self._why = f"the sidecar no longer waits for {self._name}"
                timeout.reschedule(0)

        try:
            async with asyncio.timeout(self._ends_at - time.monotonic()) as timeout:
                listener = asyncio.create_task(listen(hang_up)) if hang_up else None
                try:
                    return await run(work, is_async=inspect.iscoroutinefunction(function), in_thread=in_thread)
                finally:
                    self._ends_at = -math.inf
                    if listener:
                        listener.cancel()
        except TimeoutError as error:
            if timeout.expired():
                raise TimeoutError(self._why) from error
            raise
