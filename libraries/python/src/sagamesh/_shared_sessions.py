"""Decides whether the handlers of a batch can share a session of SQLAlchemy."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from sqlalchemy import Connection, Engine, NullPool
from sqlalchemy.orm import Session

from ._hooks import MustRunAlone, package_of, refuse_hooks, refuse_overrides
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
