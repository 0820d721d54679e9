"""Follows the application's own SQLAlchemy sessions inside a handler, and ends those that it leaves open.

A session keeps its changes until a flush, so its engine alone would never see them. All of this blocks, in a greenlet
if the adapter is async.
"""

from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

from sqlalchemy import Connection, Engine, event, inspect
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.util import greenlet_spawn

from ._commit_hooks import after_commit_of
from ._engine_access import adapter_of, joined_connection, refusal_of
from ._flask_session import bound_to, flask_sessions
from ._joined import JoinedConnection
from ._pool_access import PoolAccess, running_access
from ._sessions import flush, owner_of, session_of
from ._shared_sessions import refuse_session_listeners
from ._turns import Caller, current_caller, is_in_background

_ON_END = "_sagamesh_on_end"


class _Sessions:
    """The sessions that one handler has used."""

    def __init__(self, access: PoolAccess) -> None:
        self._access = access
        self._own = session_of(access.lease.db)
        self._callers: dict[Session, Caller] = {}
        self._joined: dict[Session, JoinedConnection] = {}
        self._bound: set[Session] = set()
        self._bindings = ExitStack()

    def add(self, session: Session) -> None:
        self._callers.setdefault(session, current_caller())

    def bind_if_flasks(self, session: Session) -> None:
        """Call it before the session's transaction has a connection. With `join_pool`, it joins as any other."""
        database = self._access.lease.database
        if self._access.joined or session in self._bound:
            return
        sessions = flask_sessions(database)
        if sessions and sessions.registry.has() and sessions() is session and (owned := owner_of(self._own)):
            self.add(session)
            self._bound.add(session)
            self._bindings.enter_context(bound_to(self._own, session, database))
            hooks = after_commit_of(session)
            hooks.receiver = owned.commit_hooks.defer
            self._bindings.callback(setattr, hooks, "receiver", None)

    def note_joined(self, session: Session, connection: JoinedConnection) -> None:
        self.add(session)
        self._joined[session] = connection

    def is_in_transaction(self, session: Session, engine: Engine) -> bool:
        """Whether what `session` sends through `engine` is part of the handler's transaction."""
        access = self._access
        return adapter_of(engine) is access.lease.database and (access.joined is not None or session in self._bound)

    async def end(self, *, has_succeeded: bool) -> None:
        database: Any = self._access.lease.database
        end = self._commit if has_succeeded else self._roll_back
        if database.is_async:
            await greenlet_spawn(end)
        else:
            end()
        # After an error in the commit, the rollback still needs the bindings.
        self._bindings.close()

    def _left_open(self) -> list[Session]:
        """The innermost comes first."""
        joined = self._access.joined
        left = [session for session, caller in self._callers.items() if not is_in_background(caller)]
        left = [session for session in left if session.in_transaction()]
        return sorted(left, key=lambda session: joined.depth_of(self._joined.get(session)) if joined else 0)

    def _commit(self) -> None:
        for session in self._left_open():
            is_joined = session in self._bound or session in self._joined
            for engine in _changed_engines(session):
                if self.is_in_transaction(session, engine):
                    is_joined = True
                elif refusal := refusal_of(engine, self._access):
                    raise refusal
            if not is_joined:
                continue
            if self._access.watch and self._access.watch.is_shared:
                refuse_session_listeners(session)
            # The rows of this session may refer to those of `tx.db`.
            flush(self._own)
            if session.is_active or session in self._bound:
                type(session).commit(session)
            else:
                session.close()

    def _roll_back(self) -> None:
        """A session that outlives the handler would otherwise write its changes with the next one."""
        for session in self._left_open():
            # An error here would hide the handler's.
            with suppress(Exception):
                has_changes = any(refusal_of(engine, self._access) for engine in _changed_engines(session))
                if has_changes or session in self._bound or session in self._joined:
                    type(session).rollback(session)


def bind_flask_session(access: PoolAccess) -> None:
    """Call it before a handler. A `db.session` that is made later is bound with its first transaction."""
    if (sessions := flask_sessions(access.lease.database)) and not sessions().in_transaction():
        _sessions_of(access).bind_if_flasks(sessions())


def _sessions_of(access: PoolAccess) -> _Sessions:
    if not isinstance(access.sessions, _Sessions):
        access.sessions = _Sessions(access)
    return access.sessions


def _followed(session: Session) -> _Sessions | None:
    access = running_access()
    if access is None or access.is_outside or owner_of(session):
        return None
    sessions = _sessions_of(access)
    sessions.add(session)
    return sessions


@event.listens_for(Session, "before_attach")
def _note_change(session: Session, _: Any) -> None:
    _followed(session)


@event.listens_for(Session, "after_transaction_create")
def _note_transaction(session: Session, transaction: SessionTransaction) -> None:
    sessions = _followed(session)
    if sessions and transaction.parent is None:
        sessions.bind_if_flasks(session)
    elif sessions and transaction.nested:
        # The session would send its savepoint only with the next statement, which may follow an event.
        with suppress(UnboundExecutionError):
            if sessions.is_in_transaction(session, session.get_bind().engine):
                session.connection()


@event.listens_for(Session, "after_begin")
def _note_connection(session: Session, transaction: SessionTransaction, connection: Connection) -> None:
    driver = joined_connection(connection)
    if driver is None or transaction.parent is not None:
        return
    owned = owner_of(session_of(driver.access.lease.db))
    if owned is None:
        return

    def defer(session: Session) -> None:
        if driver.has_committed:
            owned.commit_hooks.defer(session)

    _sessions_of(driver.access).note_joined(session, driver.joined)
    after_commit_of(session).receiver = defer
    vars(session)[_ON_END] = partial(owned.commit_hooks.after_transaction, session)


@event.listens_for(Session, "after_transaction_end")
def _note_end(session: Session, transaction: SessionTransaction) -> None:
    if transaction.parent is None and (on_end := vars(session).pop(_ON_END, None)):
        on_end()


def _changed_engines(session: Session) -> set[Engine]:
    """The engines through which a flush would write."""
    changed = [*session.new, *session.deleted, *filter(session.is_modified, session.dirty)]
    engines = set()
    for mapper in {inspect(instance).mapper for instance in changed}:
        with suppress(UnboundExecutionError):
            engines.add(session.get_bind(mapper=mapper).engine)
    return engines
