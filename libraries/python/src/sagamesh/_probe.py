"""Asks the database on a connection outside the pool, and tells silence from a pooler's queue.

The question waits for no disk and for a lock only briefly, so a missing answer points to the network or the server. A
pooler also delays it while all its server connections are in use. Its queue is served in order, so a second connection
tells the cases apart: the first is silent if the second cannot log in, or is answered before it.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ._address import CONNECT_SECONDS
from ._database import invoke
from ._drivers import backend_pid, cut, driver_of
from ._failures import is_busy, reason, sqlstate
from ._patience import limit
from ._sandbox import CURRENT_DATABASE, refusal_of, sandbox_database

Connect = Callable[[], Coroutine[Any, Any, Any]]
"""Opens a connection in autocommit, as the adapter's pool would."""
Run = Callable[[Coroutine[Any, Any, Any]], Awaitable[Any]]
"""Runs a coroutine that uses such a connection, without blocking the event loop."""

SILENCE_SECONDS = 8
# A pooler whose server connections have all fallen silent looks busy too.
_QUEUE_SECONDS = 120
_EXAMINE = """select json_build_array(
    pg_is_in_recovery(), current_setting('transaction_read_only')::boolean, (select name from mesh.service))::text"""

NO_ANSWER = "the database does not answer: check the server, and the network between it and the program"


@dataclass(frozen=True)
class Finding:
    trouble: str | None = None
    """The reason why the program cannot work, and the remedy."""
    owner: str | None = None
    """The service that the database belongs to."""


class Silence(Exception):
    """The probe's connection has fallen silent, and so have the others of its age."""


class Line:
    """One connection, which opens at its first statement."""

    def __init__(self, connect: Connect, run: Run) -> None:
        self._connect = connect
        self._run = run
        self.connection: Any = None
        self.is_pooled: bool | None = None
        self._asking: asyncio.Future[Any] | None = None
        self._is_closed = False

    def ask(self, statement: str) -> "asyncio.Future[Any]":
        """The first value of the statement's result."""
        self._asking = asyncio.ensure_future(self._run(self._ask(statement)))
        # Nobody awaits the error of a question that was given up.
        self._asking.add_done_callback(lambda it: it.cancelled() or it.exception())
        return self._asking

    async def close(self) -> None:
        self._is_closed = True
        if self._asking and not self._asking.done():
            cut(driver_of(self.connection))
            if not await _within(CONNECT_SECONDS + 1, self._asking):
                return
        if self.connection is not None:
            with suppress(Exception):
                await self._run(invoke(self.connection.close))

    async def _ask(self, statement: str) -> Any:
        if self.connection is None:
            connection = await self._connect()
            if self._is_closed:
                return await invoke(connection.close)
            self.connection = connection
            self.is_pooled = await self._select("select pg_backend_pid()") != backend_pid(driver_of(connection))
            # A pooler would pass the setting on to its other clients.
            if not self.is_pooled:
                await self._select("select set_config('lock_timeout', '1s', false)")
        return await self._select(statement)

    async def _select(self, statement: str) -> Any:
        cursor = self.connection.cursor()
        await invoke(cursor.execute, statement)
        return (await invoke(cursor.fetchone))[0]


class Probe:
    """Keeps one line open, so that it falls silent together with the pool's connections."""

    def __init__(self, connect: Connect, run: Run) -> None:
        self._connect = connect
        self._run = run
        self._line = Line(connect, run)
        self._was_pooled: bool | None = None

    @property
    def is_direct(self) -> bool:
        """Whether the peer is known to be no pooler."""
        return (self._was_pooled if self._line.is_pooled is None else self._line.is_pooled) is False

    @property
    def is_connected(self) -> bool:
        return self._line.connection is not None

    @property
    def may_be_queued(self) -> bool:
        return not self.is_direct and (self.is_connected or bool(self._was_pooled))

    async def examine(self) -> Finding | None:
        """Returns `None` if the database is too busy to answer, and may raise `Silence`."""
        was_connected = self.is_connected
        try:
            if sandbox_database() and (why := refusal_of(await self.ask(CURRENT_DATABASE))):
                return Finding(why)
            is_standby, is_read_only, owner = json.loads(await self.ask(_EXAMINE))
        except Silence:
            raise
        except Exception as error:
            if sqlstate(error) != "55P03":
                await self.hang_up()
            if is_busy(error):
                return None
            # A server, a pooler or a firewall may have closed only this connection.
            return await self.examine() if was_connected else Finding(_trouble(error))
        if not (is_standby or is_read_only):
            return Finding(owner=owner)
        # A session stays read-only for its lifetime, and the address may lead to a primary by now.
        await self.hang_up()
        state = "the server is a standby, and read-only" if is_standby else "the database is read-only"
        return Finding(f"{state}: give the program the address of a primary that takes writes")

    async def ask(self, statement: str) -> Any:
        answer = self._line.ask(statement)
        if await _within(limit(SILENCE_SECONDS), answer) or (not self.is_direct and await self._outwait_queue(answer)):
            return answer.result()
        had_connected = self.is_connected
        await self.hang_up()
        raise Silence if had_connected else TimeoutError("the login takes too long")

    async def terminate(self, sessions: list[tuple[int, float]]) -> int:
        """Ends sessions, each given by its process id and its least age in seconds, and counts them.

        A younger session only has the same process id. A commit that waits for a standby is spared, because ending that
        wait would show a commit that the standby lacks.
        """
        rows = ", ".join(f"({pid}, {age:f})" for pid, age in sessions)
        ended: int = await self.ask(
            f"select count(pg_terminate_backend(pid)) from pg_stat_activity join (values {rows}) as cut (pid, age) "
            "using (pid) where (usename, datname) = (session_user, current_database()) "
            "and backend_start < clock_timestamp() - age * interval '1 second' "
            "and wait_event is distinct from 'SyncRep'"
        )
        return ended

    async def hang_up(self) -> None:
        line, self._line = self._line, Line(self._connect, self._run)
        if line.is_pooled is not None:
            self._was_pooled = line.is_pooled
        await line.close()

    async def _outwait_queue(self, first: "asyncio.Future[Any]") -> bool:
        """Whether `first` ends before a later question shows that no queue holds it back."""
        line = Line(self._connect, self._run)
        second = line.ask("select 1")
        try:
            for _ in range(_QUEUE_SECONDS):
                if second.done() and (error := second.exception()) and is_busy(error):
                    await line.close()
                    line = Line(self._connect, self._run)
                    second = line.ask("select 1")
                # The first still gets a second, because its answer may have come and not been read yet.
                is_overtaken = second.done()
                if await _within(1, first) or is_overtaken:
                    break
            return first.done()
        finally:
            await line.close()


async def _within(seconds: int, future: "asyncio.Future[Any]") -> bool:
    """Counts single seconds, so that a blocked loop or a suspended process is not taken for a silent database."""
    for _ in range(seconds):
        await asyncio.wait([future], timeout=1)
        if future.done():
            return True
    return False


def _trouble(error: Exception) -> str:
    if sqlstate(error) in ("42P01", "3F000"):
        return "the database has no schema mesh: check MESH_DATABASE_URL, and run `meshctl sidecar SERVICE migrate`"
    if sqlstate(error) == "42501":
        return f"the program's role cannot read the schema mesh ({reason(error)}): grant it what the sidecar's role has"
    return f"the program cannot connect to its database ({reason(error)}): check MESH_DATABASE_URL and the server"
