"""Makes Flask-SQLAlchemy's `db.session` part of the handler's transaction, on the terms of `tx.db`."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from sqlalchemy import Engine, RootTransaction, text
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session, SessionTransactionOrigin, scoped_session

from ._engine_access import adapter_of
from ._sessions import connection_of, overrides_of


def flask_sessions(database: object) -> scoped_session[Session] | None:
    """`db.session` of the current Flask application, if the adapter `database` has one of its engines."""
    flask = sys.modules.get("flask")
    extension = flask.current_app.extensions.get("sqlalchemy") if flask and flask.has_app_context() else None
    if extension is None or not any(adapter_of(engine) is database for engine in extension.engines.values()):
        return None
    sessions: scoped_session[Session] = extension.session
    return sessions


class _SharedRoot(RootTransaction):
    """The transaction of two sessions, each of which rolls it back."""

    __slots__ = ()

    def rollback(self) -> None:
        if self.connection.get_transaction() is self:
            super().rollback()


@contextmanager
def bound_to(own: Session, session: Session, database: object) -> Iterator[None]:
    """A block in which `session` uses the connection of the handler's session `own`, and cannot commit it."""
    connection = connection_of(own)
    if root := connection.get_transaction():
        root.__class__ = _SharedRoot

    def get_bind(*arguments: Any, **named: Any) -> Any:
        bind = type(session).get_bind(session, *arguments, **named)
        return connection if isinstance(bind, Engine) and adapter_of(bind) is database else bind

    def rollback() -> None:
        type(session).rollback(session)
        own.rollback()

    mode = session.join_transaction_mode
    overrides = {**overrides_of(session), "get_bind": get_bind, "rollback": rollback}
    vars(session).update(overrides, join_transaction_mode="rollback_only")
    try:
        yield
    finally:
        session.join_transaction_mode = mode
        for name in overrides:
            del vars(session)[name]


@contextmanager
def session_set_aside(database: object) -> Iterator[None]:
    """A block in which `db.session` is a new session."""
    sessions = flask_sessions(database)
    if sessions is None:
        yield
        return
    own = sessions()
    sessions.registry.clear()
    try:
        yield
    finally:
        try:
            sessions.remove()
        finally:
            sessions.registry.set(own)


def release_if_only_read(session: Session) -> None:
    """Ends the transaction that `session` has begun by itself and has only read in, so that a handler can use it."""
    transaction = session.get_transaction()
    if transaction is None or transaction.origin is not SessionTransactionOrigin.AUTOBEGIN or not transaction.is_active:
        return
    if session.in_nested_transaction() or session.new or session.dirty or session.deleted:
        return
    with suppress(UnboundExecutionError):
        has_adapter = adapter_of(session.get_bind().engine) is not None
        if has_adapter and session.scalar(text("select pg_current_xact_id_if_assigned() is null")):
            session.commit()
