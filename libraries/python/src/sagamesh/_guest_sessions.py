"""Makes an engine of SQLAlchemy, and so each of its sessions, use the connection of the running handler.

Another engine of the same database cannot join, so a handler may only read on it. All of this blocks, and under an
async adapter it runs in a greenlet.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from sqlalchemy import URL, Connection, Engine, NullPool, Pool, event, inspect, text
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session, SessionTransaction, SessionTransactionOrigin
from sqlalchemy.util import await_only, greenlet_spawn

from ._guests import Guest, Guests, current_caller, guests_of, running_guests, unfinished_transaction
from ._sessions import connection_of, flush, is_owned, known_followers, owner_of, session_of
from ._sql import may_write

# With these, SQLAlchemy sets up a transaction. The handler's has begun already.
_CHARACTERISTICS = ("autocommit", "isolation_level", "read_only", "readonly", "deferrable")
_SENDING = ("execute", "executemany", "stream", "copy", "copy_expert")
_WRITING = ("copy_from", "callproc")
_LEVELS = ("READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")
_LOOPBACK = ("localhost", "127.0.0.1", "::1")
_ADAPTER = "_sagamesh_adapter"
_OF_ANOTHER_ENGINE = "Write on `tx.db`, or give that engine to the adapter, or write within `outside_transaction()`"


def admit_guests(pool: Pool, engine: Engine, database: Any) -> None:
    """Call it once for each pool of `engine`, which gets a new one when it is disposed."""
    connect = pool.connect

    def create_guest() -> Any:
        guests = guests_of(database)
        assert guests, "only a handler asks the pool of guests"
        return _GuestConnection(guests)

    pool_of_guests = NullPool(create_guest, dialect=engine.dialect)

    def connect_or_join() -> Any:
        if guests_of(database):
            return pool_of_guests.connect()
        ended = unfinished_transaction()
        if ended and database.is_async:
            await_only(asyncio.wrap_future(ended))
        elif ended:
            ended.result()
        return connect()

    vars(pool).update({"connect": connect_or_join, _ADAPTER: database})


@event.listens_for(Engine, "before_cursor_execute", retval=True)
def _guard(connection: Connection, cursor: Any, statement: str, parameters: Any, *_: Any) -> tuple[str, Any]:
    """Refuses what a handler sends to its database and cannot join its transaction."""
    guests = running_guests()
    if guests is None or is_owned(connection):
        return statement, parameters
    name = guests.lease.name
    if isinstance(cursor, _GuestCursor):
        level = connection.get_execution_options().get("isolation_level")
        cursor.is_autocommit = (level or getattr(connection, "default_isolation_level", None)) == "AUTOCOMMIT"
        _refuse_stricter_level(level, connection_of(session_of(guests.lease.db)))
    elif _joins(connection.engine, guests) and may_write(statement):
        raise RuntimeError(
            f"{name} writes on a connection that is outside its transaction, because it was taken before the handler "
            "began: write on `tx.db`, or within `outside_transaction()`"
        )
    elif _has_same_database(connection.engine, guests) and may_write(statement):
        raise RuntimeError(f"{name} writes on an engine that cannot join its transaction. {_OF_ANOTHER_ENGINE}")
    return statement, parameters


def _joins(engine: Engine, guests: Guests) -> bool:
    return vars(engine.pool).get(_ADAPTER) is guests.lease.database


def _has_same_database(engine: Engine, guests: Guests) -> bool:
    """Other databases are none of the library's business. It knows the handler's only under the same address."""
    if guests.watch is None or engine.dialect.name != "postgresql":
        return False
    if isinstance(session := session_of(guests.lease.db), Session):
        own = session.get_bind().engine.url
    else:
        info = guests.watch.connection.info
        own = URL.create("postgresql", host=info.host, port=info.port, database=info.dbname)
    return _address(engine.url) == _address(own)


def _address(url: URL) -> tuple[object, ...]:
    host = url.host or url.query.get("host")
    return "localhost" if host in _LOOPBACK else host, str(url.port or url.query.get("port", 5432)), url.database


def _refuse_stricter_level(level: str | None, own: Connection) -> None:
    if level is None or level == own.get_execution_options().get("isolation_level"):
        return
    asked = level.upper().replace("_", " ")
    if asked in _LEVELS[2:] and _LEVELS.index(asked) > _LEVELS.index(own.get_isolation_level()):
        raise RuntimeError(
            f"a connection asks for {asked}, and would join `tx.db`, whose level is lower: "
            "set that level on the adapter's engine, or connect within `outside_transaction()`"
        )


class _GuestConnection:
    """Passes for a connection of the driver."""

    _guest: Guest
    _target: Any

    def __init__(self, guests: Guests) -> None:
        own = connection_of(session_of(guests.lease.db))
        # A batch sees the statements of any other driver only through the events of its own connection.
        if screen := vars(own).get("_sagamesh_screen"):
            screen.refuse("it uses another session or connection, and its driver is not psycopg 3")
        vars(self).update(_target=own.connection.dbapi_connection, _guest=Guest(guests))

    def cursor(self, *arguments: Any, **named: Any) -> "_GuestCursor":
        self._guest.guests.lease.check()
        return _GuestCursor(self._target.cursor(*arguments, **named), self._guest)

    def execute(self, *arguments: Any, **named: Any) -> Any:
        return self.cursor().execute(*arguments, **named)

    def commit(self) -> None:
        self._guest.commit()

    def rollback(self) -> None:
        self._guest.rollback()

    def close(self) -> None:
        self._guest.leave()

    terminate = close

    def __getattr__(self, name: str) -> Any:
        if name.startswith("set_") and name.removeprefix("set_") in (*_CHARACTERISTICS, "session"):
            return lambda *_, **__: None
        return getattr(self._target, name)

    def __setattr__(self, name: str, value: Any) -> None:
        if name not in _CHARACTERISTICS:
            setattr(self._target, name, value)


class _GuestCursor:
    """Passes for a cursor of the driver."""

    _guest: Guest
    _target: Any
    is_autocommit: bool

    def __init__(self, target: Any, guest: Guest) -> None:
        vars(self).update(_target=target, _guest=guest, is_autocommit=False)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._target, name)
        if name in _SENDING:
            return lambda statement, *others, **named: self._send(value, statement, statement, *others, **named)
        if name in _WRITING:
            return lambda *arguments, **named: self._send(value, name, *arguments, **named)
        return value

    def __setattr__(self, name: str, value: Any) -> None:
        if name in vars(self):
            vars(self)[name] = value
        else:
            setattr(self._target, name, value)

    def __iter__(self) -> Any:
        return iter(self._target)

    def __enter__(self) -> "_GuestCursor":
        return self

    def __exit__(self, *_: object) -> None:
        self._target.close()

    def _send(self, method: Callable[..., Any], statement: Any, /, *arguments: Any, **named: Any) -> Any:
        guest = self._guest
        guests = self._guest.guests
        sql = statement.decode(errors="replace") if isinstance(statement, bytes) else str(statement)
        guest.note(sql)
        if self.is_autocommit:
            guest.commit()
        followers = list(known_followers(session_of(guests.lease.db)))
        for savepoints in followers:
            savepoints.sending(sql)
        try:
            result = method(*arguments, **named)
        except Exception as error:
            if guests.watch:
                guests.watch.saw(error)
            raise
        for savepoints in followers:
            savepoints.succeeded(sql)
        return self if result is self._target else result


@event.listens_for(Session, "after_transaction_create")
@event.listens_for(Session, "before_attach")
def _note_session(session: Session, _: Any) -> None:
    """A session keeps its changes until a flush, so the handler's end has to know of it."""
    guests = running_guests()
    if guests is None or session in guests.sessions or owner_of(session):
        return
    guests.sessions[session] = current_caller()
    guests.end_sessions = _end_sessions

    def close() -> None:
        if not guests.lease.has_ended and _has_joining_changes(session, guests):
            guests.fail("closed a session whose changes were not committed")
        type(session).close(session)

    vars(session)["close"] = close


@event.listens_for(Session, "after_begin")
def _note_joined(session: Session, _: SessionTransaction, connection: Connection) -> None:
    guests = running_guests()
    if guests and session in guests.sessions and isinstance(connection.connection.dbapi_connection, _GuestConnection):
        guests.joined_sessions.add(session)


async def _end_sessions(guests: Guests, is_kept: bool) -> None:
    """Ends the sessions that the handler has left open, as the library ends `tx.db`."""
    for session in guests.sessions:
        vars(session).pop("close", None)
    left = [it for it, caller in guests.sessions.items() if it.in_transaction() and not guests.is_background(caller)]
    end = _commit if is_kept else _roll_back
    database: Any = guests.lease.database
    if left and database.is_async:
        await greenlet_spawn(end, left, guests)
    elif left:
        end(left, guests)


def _commit(sessions: list[Session], guests: Guests) -> None:
    if isinstance(own := session_of(guests.lease.db), Session):
        # The rows of the other sessions may refer to those of `tx.db`.
        flush(own)
    for session in sessions:
        if _has_joining_changes(session, guests):
            session.flush()
        if session in guests.joined_sessions:
            session.commit()


def _roll_back(sessions: list[Session], guests: Guests) -> None:
    """A session that outlives the handler would otherwise write its changes with the next one."""
    for session in sessions:
        # An error here would hide the handler's.
        with suppress(Exception):
            engines = _changed_engines(session)
            is_concerned = any(_joins(it, guests) or _has_same_database(it, guests) for it in engines)
            if is_concerned or session in guests.joined_sessions:
                session.rollback()


@event.listens_for(Session, "after_transaction_create")
def _send_savepoint(session: Session, transaction: SessionTransaction) -> None:
    """The session would send it only with the next statement, which may follow an event that it has to drop."""
    guests = running_guests()
    if transaction.nested and guests and session in guests.sessions:
        with suppress(UnboundExecutionError):
            if _joins(session.get_bind().engine, guests):
                session.connection()


def _has_joining_changes(session: Session, guests: Guests) -> bool:
    """Whether a flush would write in the handler's transaction. Changes that could only be dropped fail the handler."""
    engines = _changed_engines(session)
    if any(not _joins(it, guests) and _has_same_database(it, guests) for it in engines):
        guests.fail("left changes in a session whose engine cannot join its transaction", _OF_ANOTHER_ENGINE)
        return False
    return any(_joins(it, guests) for it in engines)


def _changed_engines(session: Session) -> set[Engine]:
    """The engines through which a flush would write."""
    changed = [*session.new, *session.deleted, *filter(session.is_modified, session.dirty)]
    engines = set()
    for mapper in {inspect(it).mapper for it in changed}:
        with suppress(UnboundExecutionError):
            engines.add(session.get_bind(mapper=mapper).engine)
    return engines


def release_if_only_read(session: Session) -> None:
    """Ends the transaction that `session` has begun by itself and has only read in, so that its next one can join."""
    transaction = session.get_transaction()
    if transaction is None or transaction.origin is not SessionTransactionOrigin.AUTOBEGIN or not transaction.is_active:
        return
    if session.in_nested_transaction() or session.new or session.dirty or session.deleted:
        return
    with suppress(UnboundExecutionError):
        is_hosted = _ADAPTER in vars(session.get_bind().engine.pool)
        if is_hosted and session.scalar(text("select pg_current_xact_id_if_assigned() is null")):
            session.commit()
