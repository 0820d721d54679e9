"""Makes a pool of psycopg hand out the connection of the running handler."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import cache, lru_cache
from typing import Any

from psycopg import AsyncConnection, Connection

from ._connections import text_of
from ._guests import Guest, Guests, current_caller, guests_of, unfinished_transaction

_SENDING = ("execute", "executemany", "stream", "copy")


def admit_guests(pool: Any, database: Any) -> None:
    """Call it once for a pool of the adapter `database`. The pool's `connection()` uses these two methods."""
    getconn = pool.getconn
    putconn = pool.putconn

    def get(*arguments: Any, **named: Any) -> Any:
        if guests := guests_of(database):
            return _guest_connection(guests)
        if ended := unfinished_transaction():
            ended.result()
        return getconn(*arguments, **named)

    async def get_async(*arguments: Any, **named: Any) -> Any:
        if guests := guests_of(database):
            return _guest_connection(guests)
        if ended := unfinished_transaction():
            await asyncio.wrap_future(ended)
        return await getconn(*arguments, **named)

    def put(conn: Any) -> None:
        if _is_guest(conn):
            conn._guest.leave()
        else:
            putconn(conn)

    async def put_async(conn: Any) -> None:
        if _is_guest(conn):
            conn._guest.leave()
        else:
            await putconn(conn)

    pool.getconn = get_async if database.is_async else get
    pool.putconn = put_async if database.is_async else put


def _is_guest(connection: Any) -> bool:
    return hasattr(type(connection), "_guest")


def _guest_connection(guests: Guests) -> Any:
    """One more object with the state of the handler's `tx.db`, so it is watched and ended as that is."""
    lease = guests.lease
    if not isinstance(lease.lent, Connection | AsyncConnection):
        raise RuntimeError(f"the pool cannot join the transaction of {lease.name}: use `tx.db`")
    kind: Any = type(lease.lent)
    connection: Any = object.__new__(_guest_class(kind))
    connection.__dict__ = vars(lease.lent)
    connection._lease = lease
    connection._watch = guests.watch
    connection._guest = Guest(guests)
    return connection


@cache
def _guest_class(base: Any) -> Any:
    is_async = issubclass(base, AsyncConnection)

    def ending(end: Callable[[Guest], None]) -> Any:
        async def end_async(connection: Any) -> None:
            end(connection._guest)

        return end_async if is_async else lambda connection: end(connection._guest)

    def cursor(connection: Any, *arguments: Any, **named: Any) -> Any:
        opened = base.cursor(connection, *arguments, **named)
        opened.__class__ = _noting_cursor(opened.__class__)
        return opened

    @contextmanager
    def transaction(connection: Any, *arguments: Any, **named: Any) -> Iterator[Any]:
        with base.transaction(connection, *arguments, **named) as block, _savepoint(connection._guest, block):
            yield block

    @asynccontextmanager
    async def transaction_async(connection: Any, *arguments: Any, **named: Any) -> AsyncIterator[Any]:
        async with base.transaction(connection, *arguments, **named) as block:
            with _savepoint(connection._guest, block):
                yield block

    members = {
        "__slots__": ("_guest",),
        "commit": ending(Guest.commit),
        "rollback": ending(Guest.rollback),
        "close": ending(Guest.leave),
        "cursor": cursor,
        "transaction": transaction_async if is_async else transaction,
    }
    return type(base.__name__, (base,), members)


@contextmanager
def _savepoint(guest: Guest, block: Any) -> Iterator[None]:
    """The inside of `transaction()`, which the application may take for a whole transaction."""
    had_begun = guest.has_begun
    had_written = guest.has_written
    earlier_writes = len(guest.guests.writers)
    guest.has_begun = True
    is_kept = False
    try:
        yield
        is_kept = not block.force_rollback
    finally:
        if not is_kept:
            guest.has_written = had_written
            if set(guest.guests.writers[earlier_writes:]) - {current_caller()}:
                guest.guests.fail("rolled back a `transaction()` while another of its tasks was writing")
        if not had_begun:
            guest.commit()


@lru_cache(256)
def _noting_cursor(base: Any) -> Any:
    def noting(name: str) -> Any:
        def send(cursor: Any, *arguments: Any, **named: Any) -> Any:
            connection = cursor.connection
            guest: Guest = connection._guest
            is_autocommit = connection.autocommit and not guest.has_begun
            guest.note(text_of(arguments[0] if arguments else named.get("query", named.get("statement"))))
            if is_autocommit:
                guest.commit()
            return getattr(base, name)(cursor, *arguments, **named)

        return send

    members = {name: noting(name) for name in _SENDING}
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})
