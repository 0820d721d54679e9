"""Lets the application's own pool or engine join the transaction of the handler that uses it.

While a handler runs, a pool hands out the handler's own connection, as a *guest*. A guest's commit does nothing. Its
rollback cannot take back only its own writes, so after a write it fails the handler. A savepoint for each guest would
not help: guests overlap, and a session that only reads also ends with a rollback, which would drop events.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from importlib import import_module
from typing import Any

from ._lease import Lease
from ._patience import limit
from ._sql import may_write
from ._watch import current_watch

Caller = asyncio.Task[Any] | threading.Thread

_RETURNED_WITHIN_SECONDS = 5
_POLL_SECONDS = 0.002
_REMEDY = (
    "Its other sessions and connections share the transaction of `tx.db`, so commit on them, or use `tx.db` with a "
    "savepoint, or use `outside_transaction()`"
)

current_guests: "ContextVar[Guests | None]" = ContextVar("current_guests", default=None)
"""Those of the handler that is running, or that has started this task."""


class Guests:
    """The guests of one handler."""

    def __init__(self, lease: Lease) -> None:
        self.lease = lease
        self.watch = current_watch.get()
        self.caller = current_caller()
        self.present: set[Guest] = set()
        self.writers: list[Caller] = []
        """The caller of each write."""
        self.sessions: dict[Any, Caller] = {}
        """The application's sessions of SQLAlchemy that were used, each with its first caller."""
        self.joined_sessions: set[Any] = set()
        self.end_sessions: Callable[[Guests, bool], Awaitable[None]] | None = None
        """It is set with the first session. Its flag says whether the handler has succeeded."""
        self._failure: str | None = None

    def fail(self, deed: str, remedy: str = _REMEDY) -> None:
        """The error waits for the handler's end. It would hide the handler's own, or be lost in a driver's log."""
        self._failure = self._failure or f"{deed}. {remedy}"

    def is_background(self, caller: Caller) -> bool:
        """Whether `caller` goes on after the handler has returned."""
        if isinstance(caller, threading.Thread):
            return caller is not self.caller and caller.is_alive()
        return caller is not self.caller and not caller.done()

    async def keep(self, *, is_async: bool) -> None:
        """Call it after the handler has returned. It raises unless all that the guests have written can commit."""
        if self.present:
            await self._wait_for_background(is_async=is_async)
        self._check()
        if self.end_sessions:
            await self.end_sessions(self, True)
            self._check()

    async def discard(self) -> None:
        if self.end_sessions:
            await self.end_sessions(self, False)

    def _check(self) -> None:
        if self._failure:
            raise RuntimeError(f"{self.lease.name} has {self._failure}")

    async def _wait_for_background(self, *, is_async: bool) -> None:
        """Work that has begun in the handler's transaction must end in it, or only a part of it would commit."""
        deadline = time.monotonic() + limit(_RETURNED_WITHIN_SECONDS)
        while any(self.is_background(guest.caller) for guest in list(self.present)):
            if time.monotonic() > deadline:
                raise RuntimeError(
                    f"{self.lease.name} has left a task or a thread that still holds the connection of `tx.db`: "
                    "wait for it, or let it connect within `outside_transaction()`"
                )
            if is_async:
                await asyncio.sleep(_POLL_SECONDS)
            else:
                time.sleep(_POLL_SECONDS)  # noqa: ASYNC251


class Guest:
    """One use of the handler's connection, from the application's checkout until its return."""

    def __init__(self, guests: Guests) -> None:
        self.guests = guests
        self.caller = current_caller()
        self.has_begun = self.has_written = False
        """Both describe the transaction that the application believes it has."""
        guests.present.add(self)

    def note(self, text: str) -> None:
        """Call it before `text` is sent."""
        self.guests.lease.check()
        self.has_begun = True
        if may_write(text):
            self.has_written = True
            self.guests.writers.append(current_caller())

    def commit(self) -> None:
        self.has_begun = self.has_written = False

    def rollback(self) -> None:
        if self.has_written:
            self.guests.fail("rolled back a write, or closed its session without a commit")
        self.commit()

    def leave(self) -> None:
        self.rollback()
        self.guests.present.discard(self)


def running_guests() -> Guests | None:
    """Those of the running handler. A transaction of the library never joins another."""
    guests = current_guests.get()
    is_running = guests is not None and not guests.lease.has_ended and guests.watch is current_watch.get()
    return guests if is_running else None


def guests_of(database: object) -> Guests | None:
    """Those of the running handler, if it is one of `database`."""
    guests = running_guests()
    return guests if guests and guests.lease.database is database else None


def watch_sqlalchemy() -> bool:
    """Follows the application's sessions with any adapter, and returns whether it has imported SQLAlchemy 2.

    Call it before handlers run, because SQLAlchemy's listeners must not change while they are in use.
    """
    if getattr(sys.modules.get("sqlalchemy"), "__version__", "1.").startswith("1."):
        return False
    import_module("._guest_sessions", __package__)
    return True


def unfinished_transaction() -> Future[None] | None:
    """The end of the transaction whose handler has left this task behind, which must not miss that handler's rows."""
    guests = current_guests.get()
    if guests and guests.lease.has_ended and guests.watch and not guests.watch.ended.done():
        return guests.watch.ended
    return None


@contextmanager
def outside_transaction() -> Iterator[None]:
    """A block in which a handler's pool or engine gives it a second connection, whose commits are its own.

    Such a write stays when the handler fails, and is repeated when the handler runs again. It cannot see the handler's
    rows, and waits for its locks. A session or a connection that has joined the handler before the block stays joined.
    """
    guests = current_guests.get()
    token = current_guests.set(None)
    try:
        with _apart(guests):
            yield
    finally:
        current_guests.reset(token)


def _apart(guests: Guests | None) -> AbstractContextManager[None]:
    if guests is None or guests.lease.has_ended:
        return nullcontext()
    database: Any = guests.lease.database
    block: AbstractContextManager[None] = database._set_connection_aside()
    return block


def current_caller() -> Caller:
    try:
        return asyncio.current_task() or threading.current_thread()
    except RuntimeError:
        return threading.current_thread()
