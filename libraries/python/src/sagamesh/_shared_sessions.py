"""Decides whether the handlers of a batch can share a session of SQLAlchemy."""

import inspect
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cache
from typing import Any

from sqlalchemy import Connection, Engine, NullPool, event
from sqlalchemy.orm import Session

from ._drivers import driver_of
from ._failures import transaction_ended
from ._hooks import MustRunAlone, package_of, refuse_hooks, refuse_overrides
from ._screen import Screen
from ._sessions import followers_of

# These run once for each transaction. Listeners on statements and flushes run for each handler, as they do alone.
_SESSION_METHODS = ("__init__", "begin", "commit", "rollback", "close", "connection")
_SESSION_EVENTS = (
    "after_transaction_create",
    "after_begin",
    "before_commit",
    "after_commit",
    "after_rollback",
    "after_soft_rollback",
    "after_transaction_end",
)
_CONNECTION_EVENTS = ("engine_connect", "begin", "commit", "rollback")
_POOL_EVENTS = ("checkout", "checkin", "reset")
# Their listeners get the driver's cursor.
_CURSOR_EVENTS = ("before_cursor_execute", "after_cursor_execute")
_DIALECT_EVENTS = ("do_execute", "do_executemany", "do_execute_no_params")


def refuse_listeners(sessions: Any, engine: Engine) -> None:
    """Raises `MustRunAlone` if the application takes part in the transactions of this session factory."""
    refuse_overrides(type(sessions), "__call__")
    kind = sessions.kw.get("sync_session_class") or getattr(sessions.class_, "sync_session_class", sessions.class_)
    # An async factory may name a `sessionmaker` in place of a class.
    for it in (sessions.class_, getattr(kind, "class_", kind)):
        if not isinstance(it, type):
            raise MustRunAlone("a function of the application makes the sessions")
        refuse_overrides(it, *_SESSION_METHODS)
    # A `NullPool` connects for each transaction.
    if isinstance(engine.pool, NullPool):
        refuse_hooks("`connect` of a NullPool", engine.pool.dispatch.connect)
    for target, events in [(kind(), _SESSION_EVENTS), (engine, _CONNECTION_EVENTS), (engine.pool, _POOL_EVENTS)]:
        if found := _listeners(target, events):
            raise MustRunAlone(f"the application listens to {found[0][0]}")


def refuse_session_listeners(session: Session) -> None:
    """Raises `MustRunAlone` if the application takes part in the transactions of one of its own sessions."""
    if found := _listeners(session, _SESSION_EVENTS):
        raise MustRunAlone(f"the application listens to {found[0][0]}")


@contextmanager
def sharing(db: object, session: Session, info: dict[Any, Any]) -> Iterator[Callable[[], None]]:
    """See `Database._share`. `db` is `session` or its async form, and `info` is that of a new session."""
    connection = session.connection()
    internals = {name for it in (db, session) for name in dir(it) if name.startswith("_")}
    ignored = internals | {"identity_map", "info", "_sagamesh_after_commit"}

    def setup() -> list[Any]:
        attributes = [{name: value for name, value in vars(it).items() if name not in ignored} for it in (db, session)]
        listeners = [_listeners(it) for it in (session, connection, connection.engine.pool)]
        return [attributes, listeners, connection.get_execution_options()]

    def renew() -> None:
        # A failed flush rolls back, even if it could not build its statement.
        if not connection.in_transaction():
            raise transaction_ended()
        if setup() != first_setup:
            raise MustRunAlone("it adds a listener, an attribute or an option to its session")
        session.expunge_all()
        session.info.clear()
        session.info.update(info)

    # This adds the library's own listeners, which would otherwise count as the first handler's.
    followers_of(session)
    first_setup = setup()
    try:
        yield renew
    except BaseException:
        # A listener that a handler has added must not hear of a rollback that is only the batch's.
        _mute(session, _SESSION_EVENTS)
        _mute(connection, _CONNECTION_EVENTS)
        raise


def screening(connection: Connection, screen: Screen) -> AbstractContextManager[None]:
    """See `Database._screen`. Only psycopg also reports what is sent on the driver's connection itself."""
    if connection.dialect.driver != "psycopg":
        return _screening_by_events(connection, screen)
    from . import _connections

    return _connections.screening(driver_of(connection.connection), screen)


@contextmanager
def _screening_by_events(connection: Connection, screen: Screen) -> Iterator[None]:
    def admit(_connection: Connection, _cursor: Any, statement: str, parameters: Any, *_: Any) -> tuple[str, Any]:
        # A listener cannot drop a statement, and psycopg2 refuses an empty one.
        return statement if screen.admits(statement) else "select null", parameters

    if found := _listeners(connection, _CURSOR_EVENTS) + _listeners(connection.dialect, _DIALECT_EVENTS):
        raise MustRunAlone(f"the application listens to {found[0][0]}, and its driver is not psycopg 3")
    kind: Any = connection.__class__
    event.listen(connection, "before_cursor_execute", admit, retval=True)
    vars(connection)["_sagamesh_screen"] = screen
    connection.__class__ = _hiding_its_driver(kind)
    try:
        yield
    finally:
        connection.__class__ = kind
        event.remove(connection, "before_cursor_execute", admit)


@cache
def _hiding_its_driver(base: Any) -> Any:
    def connection(self: Any) -> Any:
        # `get_raw_connection` asks from a new greenlet, which has no frame below this one.
        frame = inspect.currentframe()
        module = frame.f_back.f_globals.get("__name__", "") if frame and frame.f_back else ""
        if module.partition(".")[0] not in ("sqlalchemy", "sagamesh"):
            self._sagamesh_screen.refuse("it takes the driver's connection")
        return base.connection.fget(self)

    return type(base.__name__, (base,), {"connection": property(connection), "__module__": base.__module__})


def _listeners(target: Any, events: Iterable[str] = ()) -> list[tuple[str, object]]:
    """The application's listeners to `events`, or else to any event."""
    events = events or target.dispatch._events.dispatch._event_names
    return [(name, it) for name in events for it in getattr(target.dispatch, name) if not _is_harmless(it)]


def _is_harmless(listener: object) -> bool:
    """OpenTelemetry only measures. SQLAlchemy applies an engine's `execution_options` in a listener of its own."""
    is_of_options = getattr(listener, "__name__", None) == "set_connection_characteristics"
    return is_of_options or package_of(listener) in ("sagamesh", "opentelemetry")


def _mute(target: Session | Connection, events: Iterable[str]) -> None:
    for name in events:
        setattr(target.dispatch, name, lambda *_: None)
