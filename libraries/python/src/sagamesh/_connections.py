"""Lends a connection of psycopg to a handler, and follows its savepoints and statements.

All that is done by subclasses of the connection's own class, so that it stays what the application has configured.
"""

import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import cache, lru_cache
from typing import Any

from psycopg import AsyncConnection, AsyncCursor, Cursor, Error, sql

from ._hooks import package_of
from ._lease import Lease
from ._savepoints import Savepoints
from ._statements import Statements
from ._watch import current_watch

_FOLLOWERS = "_sagamesh_savepoints"
_OBSERVER = "_sagamesh_statements"
# It has an entry for each block of `transaction()` that is open.
_BLOCKS = "_sagamesh_blocks"
# It is set from the moment that a cursor has reported its statement until the driver sends that.
_REPORTED = "_sagamesh_reported"
# With these generators, the driver begins and ends the savepoint of `transaction()`.
_OF_SAVEPOINTS = ("_enter_gen", "_exit_gen")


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


@contextmanager
def observing(db: Any, statements: Statements) -> Iterator[None]:
    """Reports the statements of ordinary cursors by their text, and whatever else uses the connection as unknown."""
    prepare(db)
    vars(db)[_OBSERVER], statements.is_observed = statements, True
    try:
        yield
    finally:
        del vars(db)[_OBSERVER]


def prepare(db: Any) -> list[Savepoints]:
    """Makes `db`, and the cursors that it opens from here on, report their savepoints to the returned list."""
    if _FOLLOWERS not in vars(db):
        vars(db).update({_FOLLOWERS: [], _BLOCKS: []})
        db.__class__ = _reporting(db.__class__)
    followers: list[Savepoints] = vars(db)[_FOLLOWERS]
    return followers


@asynccontextmanager
async def lending(db: Any, lease: Lease) -> AsyncIterator[Any]:
    """A second object with the state of `db`. Its cursors and blocks refer to it, so they all end with the lease."""
    prepare(db)
    view: Any = object.__new__(_lent(db.__class__))
    view.__dict__, view._lease, view._watch = vars(db), lease, current_watch.get()
    blocks = len(vars(db)[_BLOCKS])

    def take_back() -> bool:
        view.__dict__ = {}
        if is_in_use := bool(db.pgconn.pipeline_status or len(vars(db)[_BLOCKS]) != blocks):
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
    # The driver sends everything through `wait`, while it holds the lock.
    def wait(view: Any, *arguments: Any, **named: Any) -> Any:
        view._lease.check()
        try:
            return base.wait(view, *arguments, **named)
        except Error as error:
            saw(view, error)
            raise

    async def wait_async(view: Any, *arguments: Any, **named: Any) -> Any:
        view._lease.check()
        try:
            return await base.wait(view, *arguments, **named)
        except Error as error:
            saw(view, error)
            raise

    def saw(view: Any, error: Error) -> None:
        if view._watch:
            view._watch.saw(error)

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
        with _counted(db), base.transaction(db, *arguments, **named) as block, _savepoint(db, block):
            yield block

    @asynccontextmanager
    async def transaction_async(db: Any, *arguments: Any, **named: Any) -> AsyncIterator[Any]:
        with _counted(db):
            async with base.transaction(db, *arguments, **named) as block:
                with _savepoint(db, block):
                    yield block

    def wait(db: Any, generator: Any, *arguments: Any, **named: Any) -> Any:
        statements, is_reported = vars(db).get(_OBSERVER), vars(db).pop(_REPORTED, False)
        if statements and not is_reported:
            if getattr(generator, "__name__", None) in _OF_SAVEPOINTS:
                statements.note("savepoint")
            else:
                statements.note_unknown()
        return base.wait(db, generator, *arguments, **named)

    members = {"cursor": cursor, "wait": wait, "pgconn": property(_pgconn)}
    members["transaction"] = transaction_async if issubclass(base, AsyncConnection) else transaction
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})


def _pgconn(db: Any) -> Any:
    """libpq's connection. Only the caller's module shows whether an application takes it, to go around the driver."""
    state = vars(db)
    if _OBSERVER in state and sys._getframe(1).f_globals.get("__package__") not in ("psycopg", __package__):
        state[_OBSERVER].note_unknown()
    try:
        return state["pgconn"]
    except KeyError:
        raise AttributeError("pgconn") from None


# OpenTelemetry makes a class of cursors for each connection, so this cache needs a limit.
@lru_cache(256)
def _reporting_cursor(base: Any) -> Any:
    # Another `execute`, such as that of a cursor on the server, does not send the text that it is given.
    # OpenTelemetry's only adds a comment.
    owners = (it for it in base.__mro__ if "execute" in vars(it) and package_of(it) != "opentelemetry")
    is_ordinary = next(owners, None) in (Cursor, AsyncCursor)

    def execute(cursor: Any, query: Any, *arguments: Any, **named: Any) -> Any:
        with _Statement(cursor.connection, query, is_ordinary):
            return base.execute(cursor, query, *arguments, **named)

    async def execute_async(cursor: Any, query: Any, *arguments: Any, **named: Any) -> Any:
        with _Statement(cursor.connection, query, is_ordinary):
            return await base.execute(cursor, query, *arguments, **named)

    members = {"execute": execute_async if issubclass(base, AsyncCursor) else execute}
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})


class _Statement:
    """The block in which a cursor sends `query`."""

    def __init__(self, db: Any, query: Any, is_ordinary: bool) -> None:
        self._followers, self._state = list(getattr(db, _FOLLOWERS)), vars(db)
        self._observer = self._state.get(_OBSERVER) if is_ordinary else None
        self._text = text_of(query) if self._followers or self._observer else ""

    def __enter__(self) -> None:
        for it in self._followers:
            it.sending(self._text)
        if self._observer:
            self._observer.note(self._text)
            self._state[_REPORTED] = True

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        self._state.pop(_REPORTED, None)
        if failure is None:
            for it in self._followers:
                it.succeeded(self._text)


@contextmanager
def _counted(db: Any) -> Iterator[None]:
    blocks = getattr(db, _BLOCKS)
    blocks.append(None)
    try:
        yield
    finally:
        blocks.pop()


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
