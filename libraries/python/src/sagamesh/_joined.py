"""Runs the application's own transactions as savepoints in that of a handler with `join_pool`.

Savepoints form a stack. So a transaction nests in those that its own task or thread has open or has inherited, and
waits for the end of any other. The statements and events of `tx` wait in the same way, or a rollback would undo them.

With a blocking driver, and in SQLAlchemy's greenlets, these coroutines never suspend.
"""

import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from threading import Lock
from typing import Any, Literal

from . import _local_settings
from ._database import drive, invoke
from ._failures import sqlstate
from ._patience import limit
from ._turns import Deadlock, Turns, Wait, current_caller, is_in_background

Ending = Literal["commit", "rollback", "close"]
Send = Callable[[str], Any]
"""Sends a statement on the handler's connection without taking a turn, and returns the value of a `select`."""

_IN_FAILED_TRANSACTION = "25P02"
_RETURNED_WITHIN_SECONDS = 5
_POLL_SECONDS = 0.002

_inside: "ContextVar[tuple[_Savepoint, ...]]" = ContextVar("inside", default=())
"""The savepoints in which this task or thread has sent a statement, or had when it was started."""


@dataclass(eq=False)
class _Savepoint:
    name: str
    setting_names: set[str] = field(default_factory=set)
    snapshots: list[str] = field(default_factory=list)
    has_error: bool = False
    """Whether its latest statement has raised an error."""
    holds_other_work: bool = False
    """Whether `tx` or another connection has worked inside it."""
    waiting_effects: list[Callable[[], None]] = field(default_factory=list)


class JoinedConnection:
    """One use of the handler's connection, from the application's checkout until its return."""

    def __init__(self, transactions: "JoinedTransactions") -> None:
        self.transactions = transactions
        self.caller = current_caller()
        self.is_autocommit = False
        self.savepoint: _Savepoint | None = None
        self.is_aborted = False
        """Whether its transaction has failed and is rolled back, although the application has not ended it yet."""
        self.setting_names: set[str] = set()
        transactions.connections.add(self)

    @property
    def in_transaction(self) -> bool:
        return self.savepoint is not None or self.is_aborted

    def note(self, statement: str, parameters: object) -> None:
        """Call it before `statement`, so that the settings which it changes can be restored."""
        self.setting_names |= _local_settings.custom_names(statement, parameters)

    @asynccontextmanager
    async def statement(self) -> AsyncIterator[None]:
        """The block in which the driver sends one statement. It begins a transaction if none is open."""
        try:
            async with self.transactions.statement(self):
                yield
        except BaseException:
            if self.is_autocommit:
                await self.end("rollback")
            raise
        if self.is_autocommit:
            await self.end("commit")

    async def end(self, ending: Ending) -> bool:
        """Returns false if the transaction is rolled back. As in PostgreSQL, the commit of a failed one does that."""
        was_aborted, self.is_aborted = self.is_aborted, False
        return await self.transactions.end(self, ending) and not was_aborted

    async def close(self) -> None:
        try:
            await self.end("close")
        finally:
            self.transactions.connections.discard(self)


class JoinedTransactions:
    """Those of the handler `name`."""

    def __init__(self, name: str, send: Send, wait: Wait) -> None:
        self._name = name
        self._send = send
        self._wait = wait
        self.turns = Turns(wait)
        self.connections: set[JoinedConnection] = set()
        self._open: dict[_Savepoint, JoinedConnection] = {}
        """From the outermost to the innermost."""
        self._lock = Lock()
        self._count = 0
        self._setting_names: set[str] | None = None
        self._failure: str | None = None
        self._is_closed = False

    def depth_of(self, connection: JoinedConnection | None) -> int:
        """How many transactions are open inside that of `connection`."""
        return len(self._above(connection)) if connection and connection.savepoint else 0

    def add_effect(self, add: Callable[[], None]) -> None:
        """`tx.publish` cannot wait for its turn, so `add` is called once no other task's rollback can undo it."""
        with self._lock:
            for savepoint in self._open:
                if savepoint not in _inside.get():
                    savepoint.waiting_effects.append(add)
                    return
                savepoint.holds_other_work = True
            add()

    @asynccontextmanager
    async def statement(self, connection: JoinedConnection | None = None) -> AsyncIterator[None]:
        """The block of one statement of `connection`, or else of `tx.db`."""
        async with self._turn(connection):
            if self._is_closed or (connection and connection not in self.connections):
                raise RuntimeError(f"{self._name} has ended, or this connection has been returned to the pool")
            if connection and connection.is_aborted:
                raise RuntimeError("a statement of this transaction has failed: roll it back before the next one")
            await self._abort_failed(connection)
            if connection:
                await self._prepare(connection)
            for savepoint in self._above(connection):
                savepoint.holds_other_work = True
            own = connection.savepoint if connection else None
            if own:
                own.has_error = True
            yield
            if own:
                own.has_error = False

    async def end(self, connection: JoinedConnection, ending: Ending) -> bool:
        """Ends the transaction of `connection`, if it has one. Returns false if that is rolled back."""
        if connection.savepoint is None:
            return True
        async with self._turn(connection):
            if not self._is_closed and self._above(connection):
                self._fail(
                    "has ended a joined transaction while a later one was still open: end them in reverse order, "
                    "because they are savepoints"
                )
            if self._is_closed or self._failure:
                self._remove(connection)
                if ending == "commit":
                    raise RuntimeError(self._failure or f"{self._name} has ended, so this commit would be lost")
                return False
            return await self._end_innermost(connection, ending)

    async def finish(self) -> None:
        """Call it after the handler has returned. Work that has begun in its transaction must also end there."""
        deadline = time.monotonic() + limit(_RETURNED_WITHIN_SECONDS)
        while any(is_in_background(connection.caller) for connection in list(self.connections)):
            if time.monotonic() > deadline:
                self._fail(
                    "has left a task or a thread that still holds a joined connection: wait for it, or let it connect "
                    "within `outside_transaction()`"
                )
                break
            await invoke(self._wait, Future(), _POLL_SECONDS)
        await self.close()
        if self._open:
            self._fail("has left a joined transaction open: commit it or roll it back")
        if self._failure:
            raise RuntimeError(self._failure)

    async def close(self) -> None:
        """Refuses further statements, and waits for one that is under way."""
        self._is_closed = True
        async with self._turn(None):
            pass

    @asynccontextmanager
    async def _turn(self, connection: JoinedConnection | None) -> AsyncIterator[None]:
        inside = _inside.get()
        try:
            async with self.turns.take(lambda: self._is_closed or set(self._above(connection)).issubset(inside)):
                yield
        except Deadlock:
            raise RuntimeError(
                f"{self._name} waits for a joined transaction that another task or thread has left open: joined "
                "transactions take turns, so end each before you wait for another task"
            ) from None

    def _above(self, connection: JoinedConnection | None) -> list[_Savepoint]:
        """The savepoints after that of `connection`, or all if it has none."""
        stack = list(self._open)
        own = connection.savepoint if connection else None
        return stack[stack.index(own) + 1 :] if own in stack else stack

    async def _prepare(self, connection: JoinedConnection) -> None:
        """Begins the connection's transaction if necessary, and saves the settings that its statement may change."""
        with self._failing_the_handler():
            if self._setting_names is None:
                found = await invoke(self._send, _local_settings.NAMES_IN_DATABASE)
                self._setting_names = set((found or "").split())
            savepoint = connection.savepoint
            if savepoint is None:
                self._count += 1
                savepoint = connection.savepoint = _Savepoint(f"sagamesh_{self._count}")
                # This comes first, so that no event of another task gets behind the savepoint.
                with self._lock:
                    self._open[savepoint] = connection
                await invoke(self._send, f"savepoint {savepoint.name}")
            names = (self._setting_names | connection.setting_names) - savepoint.setting_names
            is_first = not savepoint.snapshots
            if is_first or (names and not await self._has_failed(savepoint)):
                query = _local_settings.snapshot(names, with_built_in=is_first)
                savepoint.snapshots.append(await invoke(self._send, query))
                savepoint.setting_names |= names
        if savepoint not in _inside.get():
            _inside.set((*(outer for outer in _inside.get() if outer in self._open), savepoint))

    async def _abort_failed(self, next_user: JoinedConnection | None) -> None:
        """Rolls back a failed transaction that the application has not ended yet, because it would fail all others."""
        for savepoint in self._above(next_user)[-1:]:
            if await self._has_failed(savepoint):
                connection = self._open[savepoint]
                await self._end_innermost(connection, "close")
                connection.is_aborted = True

    async def _end_innermost(self, connection: JoinedConnection, ending: Ending) -> bool:
        savepoint = connection.savepoint
        if savepoint is None:
            return False
        try:
            with self._failing_the_handler():
                if ending == "commit" and await self._send_unless_failed(f"release savepoint {savepoint.name}"):
                    await invoke(self._send, _local_settings.restoration(savepoint.snapshots))
                    for outer in self._open:
                        outer.holds_other_work = True
                    return True
                await invoke(self._send, f"rollback to savepoint {savepoint.name}")
                await invoke(self._send, f"release savepoint {savepoint.name}")
        finally:
            self._remove(connection)
        # A session that only reads also ends with a rollback, which nobody expects to undo anything.
        if ending != "rollback" and savepoint.holds_other_work:
            self._fail(
                "has ended a joined transaction without a successful commit, which also undoes what `tx` or another "
                "session has done meanwhile: commit that transaction, or end it before the other work"
            )
        return False

    async def _has_failed(self, savepoint: _Savepoint) -> bool:
        """An error may also be the driver's own, which leaves the transaction intact."""
        return savepoint.has_error and not await self._send_unless_failed("select 1")

    async def _send_unless_failed(self, statement: str) -> bool:
        try:
            await invoke(self._send, statement)
        except Exception as error:
            if sqlstate(error) != _IN_FAILED_TRANSACTION:
                raise
            return False
        return True

    def _remove(self, connection: JoinedConnection) -> None:
        savepoint, connection.savepoint = connection.savepoint, None
        if savepoint:
            with self._lock:
                del self._open[savepoint]
                for add in savepoint.waiting_effects:
                    add()

    @contextmanager
    def _failing_the_handler(self) -> Iterator[None]:
        """After an error or a cancellation in this block, the state of the savepoints is unknown."""
        try:
            yield
        except BaseException as error:
            self._fail(f"could not begin or end a joined transaction, because of {type(error).__name__}")
            raise

    def _fail(self, why: str) -> None:
        """The error waits for the handler's end. It would hide the handler's own, or be lost in a driver's log."""
        self._failure = self._failure or f"{self._name} {why}"


@contextmanager
def blocking(block: AbstractAsyncContextManager[None]) -> Iterator[None]:
    """Runs a block whose coroutines never suspend."""
    drive(block.__aenter__())
    try:
        yield
    except BaseException as error:
        if not drive(block.__aexit__(type(error), error, error.__traceback__)):
            raise
    else:
        drive(block.__aexit__(None, None, None))
