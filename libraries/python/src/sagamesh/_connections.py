"""Lends a connection of psycopg to a handler, follows its savepoints, and screens its statements in a batch.

All that is done by subclasses of the connection's own class, so that it stays what the application has configured.
"""

import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from functools import cache, lru_cache
from typing import Any

from psycopg import AsyncConnection, AsyncCursor, AsyncTransaction, Cursor, Error, Rollback, Transaction, sql

from ._hooks import package_of
from ._lease import Lease
from ._savepoints import Savepoints
from ._screen import Screen
from ._watch import current_watch

_FOLLOWERS = "_sagamesh_savepoints"
_SCREEN = "_sagamesh_screen"
# It has an entry for each block of `transaction()` that is open.
_BLOCKS = "_sagamesh_blocks"
# A pipeline's generators only pass on the statements of cursors. SQLAlchemy rolls back when a flush fails, which ends
# this batch, and says nothing against later ones.
_HARMLESS_GENERATORS = ("BasePipeline.", "BaseConnection._rollback_gen")
# Django 6.1 builds psycopg's compiled loader of `timestamptz` itself, and that has no frame of its own.
_DRIVER_MODULES = ("psycopg.", "sagamesh.", "django.db.backends.postgresql.psycopg_any")

_is_admitted: ContextVar[bool] = ContextVar("is_admitted", default=False)
"""Whether this task or thread is sending a statement that a screen has admitted."""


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
def screening(db: Any, screen: Screen) -> Iterator[None]:
    """Shows the statements of ordinary cursors to `screen`, and refuses any other use of the connection."""
    prepare(db)
    vars(db)[_SCREEN] = screen
    try:
        yield
    finally:
        del vars(db)[_SCREEN]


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
    view.__dict__ = vars(db)
    view._lease = lease
    view._watch = current_watch.get()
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
    plain = {"__slots__": ("_lease", "_watch", "_transactions"), "__del__": lambda _: None, "__repr__": object.__repr__}
    return type(base.__name__, (base,), {**members, **plain, "__getattr__": missing})


@cache
def _reporting(base: Any) -> Any:
    def cursor(db: Any, *arguments: Any, **named: Any) -> Any:
        opened = base.cursor(db, *arguments, **named)
        opened.__class__ = _reporting_cursor(opened.__class__)
        return opened

    @contextmanager
    def transaction(db: Any, *arguments: Any, **named: Any) -> Iterator[Any]:
        if screen := vars(db).get(_SCREEN):
            with _unsent_savepoint(db, screen, Transaction(db, *arguments, **named)) as unsent:
                yield unsent
            return
        with _counted(db), base.transaction(db, *arguments, **named) as block, _savepoint(db, block):
            yield block

    @asynccontextmanager
    async def transaction_async(db: Any, *arguments: Any, **named: Any) -> AsyncIterator[Any]:
        if screen := vars(db).get(_SCREEN):
            with _unsent_savepoint(db, screen, AsyncTransaction(db, *arguments, **named)) as unsent:
                yield unsent
            return
        with _counted(db):
            async with base.transaction(db, *arguments, **named) as block:
                with _savepoint(db, block):
                    yield block

    def wait(db: Any, generator: Any, *arguments: Any, **named: Any) -> Any:
        screen = vars(db).get(_SCREEN)
        if screen and not (_is_admitted.get() or _is_harmless(generator)):
            screen.refuse("it commits, or uses COPY, a stream, or a cursor that is on the server or of its own")
        return base.wait(db, generator, *arguments, **named)

    members = {"cursor": cursor, "wait": wait, "pgconn": property(_pgconn)}
    members["transaction"] = transaction_async if issubclass(base, AsyncConnection) else transaction
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})


def _is_harmless(generator: object) -> bool:
    return getattr(generator, "__qualname__", "").startswith(_HARMLESS_GENERATORS)


def _pgconn(db: Any) -> Any:
    """libpq's connection. Only the caller's module shows whether an application takes it, to go around the driver."""
    state = db.__dict__
    if _SCREEN in state:
        module = sys._getframe(1).f_globals.get("__name__", "")
        if not module.startswith(_DRIVER_MODULES):
            state[_SCREEN].refuse("it takes the connection of libpq")
    try:
        return state["pgconn"]
    except KeyError:
        raise AttributeError("pgconn") from None


# OpenTelemetry makes a class of cursors for each connection, so this cache needs a limit.
@lru_cache(256)
def _reporting_cursor(base: Any) -> Any:
    def reporting(name: str) -> Any:
        method = getattr(base, name)
        # Another method, such as that of a cursor on the server, does not send the text that it is given.
        # OpenTelemetry's only adds a comment.
        owners = (it for it in base.__mro__ if name in vars(it) and package_of(it) != "opentelemetry")
        is_ordinary = next(owners, None) in (Cursor, AsyncCursor)

        def send(cursor: Any, query: Any, *arguments: Any, **named: Any) -> Any:
            with _Statement(cursor.connection, query, is_ordinary) as is_sent:
                return method(cursor, query, *arguments, **named) if is_sent else cursor

        async def send_async(cursor: Any, query: Any, *arguments: Any, **named: Any) -> Any:
            with _Statement(cursor.connection, query, is_ordinary) as is_sent:
                return await method(cursor, query, *arguments, **named) if is_sent else cursor

        return send_async if issubclass(base, AsyncCursor) else send

    members = {name: reporting(name) for name in ("execute", "executemany")}
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})


class _Statement:
    """The block in which a cursor sends `query`. Its value says whether the cursor is to send it."""

    def __init__(self, db: Any, query: Any, is_ordinary: bool) -> None:
        self._followers = list(getattr(db, _FOLLOWERS))
        self._screen: Screen | None = vars(db).get(_SCREEN) if is_ordinary else None
        self._text = text_of(query) if self._followers or self._screen else ""

    def __enter__(self) -> bool:
        is_sent = self._screen is None or self._screen.admits(self._text)
        for it in self._followers:
            it.sending(self._text)
        if self._screen:
            self._token = _is_admitted.set(True)
        return is_sent

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        if self._screen:
            _is_admitted.reset(self._token)
        if failure is None:
            for it in self._followers:
                it.succeeded(self._text)


@contextmanager
def _unsent_savepoint(db: Any, screen: Screen, block: Any) -> Iterator[Any]:
    """Takes the place of `transaction()` in a batch. The driver never enters `block`."""
    name = str(id(block))
    screen.note(("savepoint", name))
    is_kept = False
    try:
        with _counted(db):
            yield block
        is_kept = not block.force_rollback
    except Rollback:
        screen.refuse("it rolls back to a savepoint")
    finally:
        if not is_kept:
            screen.note(("rollback", name))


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
    followers = list(getattr(db, _FOLLOWERS))
    name = block.savepoint_name
    is_kept = False
    for it in followers:
        it.apply(("savepoint", name))
    try:
        yield
        is_kept = not block.force_rollback
    finally:
        for it in followers:
            it.apply(*([] if is_kept else [("rollback", name)]), ("release", name))
