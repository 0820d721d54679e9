"""Decides what the adapter's pool or engine gives to code that runs inside a handler.

By default it refuses to connect. With `join_pool` it hands out the handler's connection, and within
`outside_transaction()` a new one. After the handler, code that has inherited its context uses the pool as usual.
"""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Protocol

from ._joined import JoinedTransactions
from ._lease import Lease
from ._watch import Watch, current_watch

WAYS_OUT = (
    "pass `tx.db` to that code, or give the handler the option `join_pool=True`, or use `outside_transaction()` for "
    "work that commits on its own"
)

_current: "ContextVar[PoolAccess | None]" = ContextVar("pool_access", default=None)
_outside: "ContextVar[PoolAccess | None]" = ContextVar("outside_transaction", default=None)


class Sessions(Protocol):
    """The application's ORM sessions that one handler has used."""

    async def end(self, *, has_succeeded: bool) -> None: ...


@dataclass(eq=False)
class PoolAccess:
    """The state of one handler's use of the pool."""

    lease: Lease
    watch: Watch | None
    joined: JoinedTransactions | None = None
    """It is set if the handler has `join_pool`, and the adapter can join."""
    sessions: Sessions | None = None

    @property
    def is_outside(self) -> bool:
        return _outside.get() is self

    def refusal(self) -> RuntimeError:
        return RuntimeError(f"{self.lease.name} uses the adapter's pool or engine inside its transaction: {WAYS_OUT}")


@asynccontextmanager
async def restricting_pool(lease: Lease, *, join_pool: bool) -> AsyncIterator[PoolAccess]:
    """The block of one handler. Its end raises unless all that has joined the handler can commit."""
    access = PoolAccess(lease, current_watch.get())
    database: Any = lease.database
    with database._enlist(access, join_pool=join_pool):
        token = _current.set(access)
        try:
            yield access
            if access.sessions:
                await access.sessions.end(has_succeeded=True)
            if access.joined:
                await access.joined.finish()
        except BaseException:
            if access.joined:
                await access.joined.close()
            if access.sessions:
                await access.sessions.end(has_succeeded=False)
            raise
        finally:
            _current.reset(token)


def running_access(database: object = None) -> PoolAccess | None:
    """That of the running handler, if it is one of `database`. The library's own transactions are never restricted."""
    access = _current.get()
    if access is None or access.lease.has_ended or access.watch is not current_watch.get():
        return None
    return access if database is None or database is access.lease.database else None


@contextmanager
def outside_transaction() -> Iterator[None]:
    """A block in which a handler's pool or engine gives it a second connection, whose commits are its own.

    Such a write stays when the handler fails, and is repeated when the handler runs again. It cannot see the handler's
    rows, and waits for its locks. A session or a connection that has joined the handler before the block stays joined.

    Each connection is opened for the block with the pool's settings, and does not count against the pool's size, since
    the handlers themselves may hold all of the pool. It is closed when your code returns it.
    """
    access = running_access()
    database: Any = access.lease.database if access else None
    token = _outside.set(access)
    try:
        with database._set_connection_aside() if access else nullcontext():
            yield
    finally:
        _outside.reset(token)
