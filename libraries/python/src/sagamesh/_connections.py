"""Lends a connection of psycopg to a handler, and follows its savepoints.

Both are done by subclasses of the connection's own class, so that it stays what the application has configured.
"""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import cache
from typing import Any

from psycopg import AsyncConnection, AsyncCursor, Error, sql

from ._lease import Lease
from ._savepoints import Savepoints
from ._watch import current_watch

_FOLLOWERS = "_sagamesh_savepoints"


def text_of(query: Any) -> str:
    if isinstance(query, str):
        return query
    if isinstance(query, bytes):
        return query.decode(errors="replace")
    # A composed query or a template. If it is invalid, the driver says so.
    with suppress(Exception):
        return query.as_string(None) if isinstance(query, sql.Composable) else sql.as_string(query)
    return ""


@contextmanager
def following(db: Any, savepoints: Savepoints) -> Iterator[None]:
    followers = prepare(db)
    followers.append(savepoints)
    try:
        yield
    finally:
        followers.remove(savepoints)


def prepare(db: Any) -> list[Savepoints]:
    """Makes `db`, and the cursors that it opens from here on, report their savepoints to the returned list."""
    if _FOLLOWERS not in vars(db):
        vars(db)[_FOLLOWERS] = []
        db.__class__ = _reporting(db.__class__)
    followers: list[Savepoints] = vars(db)[_FOLLOWERS]
    return followers


@asynccontextmanager
async def lending(db: Any, lease: Lease) -> AsyncIterator[Any]:
    """A second object with the state of `db`. Its cursors and blocks refer to it, so they all end with the lease."""
    prepare(db)
    view: Any = object.__new__(_lent(db.__class__))
    view.__dict__, view._lease, view._watch = vars(db), lease, current_watch.get()
    blocks = db._num_transactions

    def take_back() -> bool:
        view.__dict__ = {}
        if is_in_use := bool(db.pgconn.pipeline_status or db._num_transactions != blocks):
            # The driver cannot end a transaction around a block that is still open.
            db.pgconn.finish()
        return is_in_use

    try:
        yield view
    finally:
        # A statement that is under way holds the lock.
        if isinstance(db, AsyncConnection):
            async with db.lock:
                was_in_use = take_back()
        else:
            with db.lock:
                was_in_use = take_back()
    if was_in_use:
        raise RuntimeError(f"{lease.name} has left a savepoint or a pipeline open: wait for its tasks and threads")


@cache
def _lent(base: Any) -> Any:
    @contextmanager
    def using(view: Any) -> Iterator[None]:
        view._lease.check()
        try:
            yield
        except Error as error:
            if view._watch:
                view._watch.saw(error)
            raise

    # The driver sends everything through `wait`, while it holds the lock.
    def wait(view: Any, *arguments: Any, **named: Any) -> Any:
        with using(view):
            return base.wait(view, *arguments, **named)

    async def wait_async(view: Any, *arguments: Any, **named: Any) -> Any:
        with using(view):
            return await base.wait(view, *arguments, **named)

    def missing(view: Any, name: str) -> None:
        view._lease.check()
        raise AttributeError(f"{base.__name__} has no attribute {name!r}")

    def close(view: Any) -> None:
        view._lease.check()
        raise RuntimeError(f"{view._lease.name} must not close its connection: the library ends its transaction")

    members = {"wait": wait_async if issubclass(base, AsyncConnection) else wait, "close": close}
    plain = {"__slots__": ("_lease", "_watch"), "__del__": lambda _: None, "__repr__": object.__repr__}
    return type(base.__name__, (base,), {**members, **plain, "__getattr__": missing})


@cache
def _reporting(base: Any) -> Any:
    def cursor(db: Any, *arguments: Any, **named: Any) -> Any:
        opened = base.cursor(db, *arguments, **named)
        opened.__class__ = _reporting_cursor(opened.__class__)
        return opened

    @contextmanager
    def transaction(db: Any, *arguments: Any, **named: Any) -> Iterator[Any]:
        with base.transaction(db, *arguments, **named) as block, _savepoint(db, block):
            yield block

    @asynccontextmanager
    async def transaction_async(db: Any, *arguments: Any, **named: Any) -> AsyncIterator[Any]:
        async with base.transaction(db, *arguments, **named) as block:
            with _savepoint(db, block):
                yield block

    members = {"cursor": cursor, "transaction": transaction_async if issubclass(base, AsyncConnection) else transaction}
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})


@cache
def _reporting_cursor(base: Any) -> Any:
    def execute(cursor: Any, query: Any, *arguments: Any, **named: Any) -> Any:
        with _statement(cursor.connection, query):
            return base.execute(cursor, query, *arguments, **named)

    async def execute_async(cursor: Any, query: Any, *arguments: Any, **named: Any) -> Any:
        with _statement(cursor.connection, query):
            return await base.execute(cursor, query, *arguments, **named)

    members = {"execute": execute_async if issubclass(base, AsyncCursor) else execute}
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})


@contextmanager
def _statement(db: Any, query: Any) -> Iterator[None]:
    followers = list(getattr(db, _FOLLOWERS))
    text = text_of(query) if followers else ""
    for it in followers:
        it.sending(text)
    yield
    for it in followers:
        it.succeeded(text)


@contextmanager
def _savepoint(db: Any, block: Any) -> Iterator[None]:
    followers, name, is_kept = list(getattr(db, _FOLLOWERS)), block.savepoint_name, False
    for it in followers:
        it.apply(("savepoint", name))
    try:
        yield
        is_kept = not block.force_rollback
    finally:
        for it in followers:
            it.apply(*([] if is_kept else [("rollback", name)]), ("release", name))
