"""Runs a transaction on a session of SQLAlchemy. All of it blocks, and an async adapter calls it in a greenlet."""

from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import Connection, RootTransaction, event
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.orm import Session, SessionTransaction, scoped_session

from ._commit_hooks import CommitHooks, after_commit_of
from ._failures import FailedAfterCommit, transaction_ended
from ._lease import Lease, current_lease
from ._savepoints import Savepoints
from ._turns import current_caller
from ._watch import Watch

_owned: dict[Any, "Owned"] = {}
_followers: WeakKeyDictionary[Session | Connection, list[Savepoints]] = WeakKeyDictionary()


class Owned:
    """A session whose transaction the library ends. `db` is that session as its handlers get it."""

    def __init__(self, db: object, session: Session, connection: Connection, watch: Watch) -> None:
        self._db = db
        self._session = session
        self._connection = connection
        self._watch = watch
        self.lease: Lease | None = None
        """The lease of the latest handler."""
        self._caller = current_caller()
        self._root: RootTransaction | None = None
        self.commit_hooks = CommitHooks()
        self._has_seen_error = self._has_sent_commit = self._is_committed = False

    def begin(self) -> None:
        session = self._session
        connection = self._connection
        _owned[connection] = self
        event.listen(connection, "before_cursor_execute", _admit, retval=True)
        event.listen(connection, "commit", _committing)
        session.begin()
        session.connection()
        self._root = connection.get_transaction()
        vars(session).update(overrides_of(session))

    def commit(self) -> None:
        """The session's own commit, so that its listeners run around the real one."""
        self.check()
        try:
            type(self._session).commit(self._session)
        except Exception as error:
            # A commit that has failed leaves its transaction on the connection.
            if self._has_sent_commit and self._connection.get_transaction() is None:
                self._is_committed = True
                raise FailedAfterCommit(error) from error
            raise
        self._is_committed = True

    def close(self) -> None:
        """Raises only for a commit hook, because any other error would hide the one that has ended the transaction."""
        session = self._session
        connection = self._connection
        for name in overrides_of(session):
            vars(session).pop(name, None)
        try:
            if not (self._watch.is_down or self._watch.is_overdue):
                with suppress(Exception):
                    session.rollback()
        finally:
            self._watch.release()
            _owned.pop(connection, None)
            with suppress(Exception):
                if self._watch.is_down or self._watch.is_overdue:
                    connection.invalidate()
            for close in (connection.close, session.close):
                with suppress(Exception):
                    close()
        # The connection is back in the pool, which the hooks may use.
        self.commit_hooks.run(is_committed=self._is_committed)

    def check(self) -> None:
        """After a handler's rollback, the session would begin another transaction."""
        if self._root and not self._root.is_active:
            raise transaction_ended()


def overrides_of(session: Session) -> dict[str, Any]:
    """Lets code that ends its own transactions run inside a handler, without ending the handler's."""

    def commit() -> None:
        while nested := session.get_nested_transaction():
            nested.commit()
        session.flush()
        if session.expire_on_commit:
            session.expire_all()

    def begin(nested: bool = False) -> SessionTransaction:
        return type(session).begin(session, nested=True)

    return {"commit": commit, "begin": begin, "close": session.expunge_all, "reset": session.expunge_all}


def owner_of(session: Session) -> Owned | None:
    return _owned.get(session.bind)


def is_owned(connection: Connection) -> bool:
    return connection in _owned


def flush(session: Session) -> None:
    if owned := owner_of(session):
        owned.check()
    session.flush()


def session_of(db: Any) -> Session:
    session: Session = db() if isinstance(db, scoped_session) else getattr(db, "sync_session", db)
    return session


def connection_of(session: Session) -> Connection:
    """The connection of a session whose transaction the library ends."""
    assert isinstance(session.bind, Connection)
    return session.bind


def known_followers(session: Session) -> list[Savepoints]:
    """As `followers_of`, without a call of the session, which another task may be using."""
    return _followers.get(session, [])


def note_error(context: ExceptionContext) -> None:
    """The listener for an engine's `handle_error`."""
    if owned := _owned.get(context.connection):
        error = context.original_exception
        # SQLAlchemy also drops a connection whose statement the handler has cancelled.
        is_cancelled = isinstance(error, TimeoutError) or not isinstance(error, Exception)
        owned._watch.is_down |= context.is_disconnect and not is_cancelled
        owned._watch.saw(error)
        owned._has_seen_error = True


def followers_of(session: Session) -> list[Savepoints]:
    """Makes the session's transaction report its savepoints to the returned list."""
    connection = session.connection()
    if session not in _followers:
        event.listen(session, "after_transaction_create", _send_savepoint)
    if connection not in _followers:
        event.listen(connection, "before_cursor_execute", _sending)
        event.listen(connection, "after_cursor_execute", _succeeded)
    followers = _followers[session] = _followers.setdefault(connection, [])
    return followers


def _admit(connection: Connection, _cursor: Any, statement: str, parameters: Any, *_: Any) -> tuple[str, Any]:
    """Refuses the statements of an ended handler that do not pass through its `tx.db`, such as a lazy load's.

    SQLAlchemy wraps a listener that returns nothing, and a batch would then take it for the application's.
    """
    if owned := _owned.get(connection):
        owned.check()
        lease = current_lease.get()
        if lease and lease.db is owned._db:
            lease.check()
        elif owned.lease and current_caller() is not owned._caller:
            # A thread does not inherit its handler's lease.
            owned.lease.check()
    return statement, parameters


def _committing(connection: Connection) -> None:
    if owned := _owned.get(connection):
        try:
            # A listener may have swallowed the error, and the commit of a failed transaction raises none.
            if owned._has_seen_error:
                connection.exec_driver_sql("select 1")
        except Exception:
            connection.invalidate()
            raise transaction_ended() from None
        owned._has_sent_commit = True


def _send_savepoint(session: Session, transaction: SessionTransaction) -> None:
    """The session would send it only with the next statement, which may follow an event or never come."""
    if transaction.nested and _followers.get(session):
        if owner_of(session):
            # SQLAlchemy would also call these listeners at the end of the savepoint.
            hooks = after_commit_of(session)
            hooks.receiver = hooks.listeners
        session.connection()


def _sending(connection: Connection, _cursor: Any, statement: str, *_: Any) -> None:
    for savepoints in _followers[connection]:
        savepoints.sending(statement)


def _succeeded(connection: Connection, _cursor: Any, statement: str, *_: Any) -> None:
    for savepoints in _followers[connection]:
        savepoints.succeeded(statement)
