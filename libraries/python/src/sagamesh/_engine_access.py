"""Applies a handler's pool access to an SQLAlchemy engine. All of it blocks, in a greenlet if the adapter is async."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import partial
from typing import Any

from sqlalchemy import URL, Connection, Engine, NullPool, Pool, RootTransaction, event
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only
from sqlalchemy.util.concurrency import in_greenlet

from ._database import drive
from ._joined import JoinedConnection, JoinedTransactions, blocking
from ._pool_access import WAYS_OUT, PoolAccess, running_access
from ._savepoints import Savepoints
from ._sessions import Owned, connection_of, is_owned, known_followers, session_of
from ._turns import wait_in_task, wait_in_thread

# With these, SQLAlchemy sets up a transaction. The handler's has begun already.
_CHARACTERISTICS = ("autocommit", "isolation_level", "read_only", "readonly", "deferrable")
_SENDING = ("execute", "executemany", "copy_expert", "copy_from", "copy_to", "callproc")
_EXECUTING = ("execute", "exec_driver_sql", "scalar")
_LEVELS = ("READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")
_LOOPBACK = ("localhost", "127.0.0.1", "::1")
_ADAPTER = "_sagamesh_adapter"


def restrict_engine(pool: Pool, engine: Engine, database: Any) -> None:
    """Call it once for each pool of `engine`, which gets a new one when it is disposed."""
    connect = pool.connect

    def connect_for_handler() -> Any:
        access = running_access(database)
        if access is None:
            return connect()
        if access.is_outside:
            # With the pool's listeners, this configures a connection as the pool does.
            return NullPool(pool._creator, dialect=engine.dialect, _dispatch=pool.dispatch).connect()
        if access.joined is None:
            raise access.refusal()
        joined: Any = _DriverConnection(access, JoinedConnection(access.joined))
        return NullPool(lambda: joined, dialect=engine.dialect).connect()

    vars(pool).update({"connect": connect_for_handler, _ADAPTER: database})


@contextmanager
def joining_engine(access: PoolAccess, owned: Owned, *, is_async: bool) -> Iterator[None]:
    """A block in which the engine hands out the handler's connection, on which `tx.db` then has to take turns."""
    session = session_of(access.lease.db)
    connection = connection_of(session)
    kind = type(connection)

    def send(statement: str) -> Any:
        result = kind.exec_driver_sql(connection, statement, execution_options={"no_parameters": True})
        return result.scalar() if result.returns_rows else None

    def in_turn(name: str, *arguments: Any, **named: Any) -> Any:
        with blocking(transactions.statement()):
            return getattr(kind, name)(connection, *arguments, **named)

    transactions = access.joined = JoinedTransactions(access.lease.name, send, _wait if is_async else wait_in_thread)
    vars(connection).update({name: partial(in_turn, name) for name in _EXECUTING})
    # A rollback to a savepoint drops the commit hooks of the transactions inside it, as it drops events.
    follower = Savepoints(owned.commit_hooks.kept)
    known_followers(session).append(follower)
    try:
        yield
    finally:
        known_followers(session).remove(follower)
        for name in _EXECUTING:
            del vars(connection)[name]


def _wait(future: Future[None], seconds: float) -> Any:
    waiting = wait_in_task(future, seconds)
    return await_only(waiting) if in_greenlet() else waiting


def adapter_of(engine: Engine) -> object:
    return vars(engine.pool).get(_ADAPTER)


def joined_connection(connection: Connection) -> "_DriverConnection | None":
    driver = connection.connection.dbapi_connection
    return driver if isinstance(driver, _DriverConnection) else None


def refusal_of(engine: Engine, access: PoolAccess) -> RuntimeError | None:
    """The error for work on `engine` that has not joined the handler, unless it goes to another database."""
    name = access.lease.name
    if adapter_of(engine) is access.lease.database:
        return RuntimeError(
            f"{name} uses a session or a connection that is not part of its transaction. End one that has begun "
            f"before the handler, and {WAYS_OUT}"
        )
    if _has_same_database(engine, access):
        return RuntimeError(
            f"{name} uses its database through an engine that the adapter does not have. Give that engine to the "
            f"adapter, and {WAYS_OUT}"
        )
    return None


@event.listens_for(Engine, "before_cursor_execute", retval=True)
def _guard(connection: Connection, cursor: Any, statement: str, parameters: Any, *_: Any) -> tuple[str, Any]:
    """Prepares a statement that joins a handler, and refuses one that would reach its database in another way."""
    access = running_access()
    if isinstance(cursor, _DriverCursor):
        cursor._connection.prepare(connection)
    elif (
        access and not (access.is_outside or is_owned(connection)) and (error := refusal_of(connection.engine, access))
    ):
        raise error
    return statement, parameters


def _has_same_database(engine: Engine, access: PoolAccess) -> bool:
    """Other databases are none of the library's business. It knows the handler's only under the same address."""
    if access.watch is None or engine.dialect.name != "postgresql":
        return False
    if isinstance(session := session_of(access.lease.db), Session):
        own = session.get_bind().engine.url
    else:
        info = access.watch.connection.info
        own = URL.create("postgresql", host=info.host, port=info.port, database=info.dbname)
    return _address(engine.url) == _address(own)


def _address(url: URL) -> tuple[object, ...]:
    host = url.host or url.query.get("host")
    return "localhost" if host in _LOOPBACK else host, str(url.port or url.query.get("port", 5432)), url.database


class _JoinedRoot(RootTransaction):
    """Tells a `close()` from a `rollback()`, which reach the driver as the same call."""

    __slots__ = ()

    def close(self) -> None:
        if self.is_active and not self.connection.invalidated and (driver := joined_connection(self.connection)):
            drive(driver.joined.end("close"))
        super().close()


class _DriverConnection:
    """Passes for a connection of the driver."""

    access: PoolAccess
    joined: JoinedConnection
    has_committed: bool
    """Whether its latest commit has succeeded."""
    _own: Connection
    _target: Any

    def __init__(self, access: PoolAccess, joined: JoinedConnection) -> None:
        own = connection_of(session_of(access.lease.db))
        target = own.connection.dbapi_connection
        vars(self).update(access=access, joined=joined, has_committed=False, _own=own, _target=target)

    def prepare(self, connection: Connection) -> None:
        """Call it before each statement of `connection`, which wraps this one."""
        level = connection.get_execution_options().get("isolation_level")
        self.joined.is_autocommit = (level or connection.default_isolation_level) == "AUTOCOMMIT"
        if not self.joined.in_transaction:
            self._refuse_stricter_level(level)
        if root := connection.get_transaction():
            root.__class__ = _JoinedRoot if type(root) is RootTransaction else type(root)
        # The garbage collector would roll it back at any moment.
        vars(self)["_user"] = connection

    def cursor(self, *arguments: Any, **named: Any) -> "_DriverCursor":
        self.access.lease.check()
        return _DriverCursor(self._target.cursor(*arguments, **named), self)

    def execute(self, *arguments: Any, **named: Any) -> Any:
        return self.cursor().execute(*arguments, **named)

    def commit(self) -> None:
        vars(self)["has_committed"] = drive(self.joined.end("commit"))

    def rollback(self) -> None:
        drive(self.joined.end("rollback"))

    def close(self) -> None:
        drive(self.joined.close())

    terminate = close

    def __getattr__(self, name: str) -> Any:
        if name.startswith("set_") and name.removeprefix("set_") in (*_CHARACTERISTICS, "session"):
            return lambda *_, **__: None
        return getattr(self._target, name)

    def __setattr__(self, name: str, value: Any) -> None:
        if name not in _CHARACTERISTICS:
            setattr(self._target, name, value)

    def _refuse_stricter_level(self, level: str | None) -> None:
        asked = (level or "").upper().replace("_", " ")
        if asked not in _LEVELS[2:]:
            return
        own = self._own.get_execution_options().get("isolation_level") or self._own.default_isolation_level
        if _LEVELS.index(asked) > _LEVELS.index(str(own).upper().replace("_", " ")):
            raise RuntimeError(
                f"a connection asks for {asked}, and would join `tx.db`, whose level is lower: "
                "set that level on the adapter's engine, or connect within `outside_transaction()`"
            )


class _DriverCursor:
    """Passes for a cursor of the driver."""

    _connection: _DriverConnection
    _target: Any

    def __init__(self, target: Any, connection: _DriverConnection) -> None:
        vars(self).update(_target=target, _connection=connection)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._target, name)
        if name in ("copy", "stream"):
            return partial(self._open, value)
        return partial(self._send, value) if name in _SENDING else value

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._target, name, value)

    def __iter__(self) -> Any:
        return iter(self._target)

    def __enter__(self) -> "_DriverCursor":
        return self

    def __exit__(self, *_: object) -> None:
        self._target.close()

    def _open(self, method: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        """The result of `method` sends its statement later, so that needs a transaction which stays open."""
        self._connection.joined.is_autocommit = False
        return self._send(method, *arguments, **named)

    def _send(self, method: Callable[..., Any], statement: Any, /, *arguments: Any, **named: Any) -> Any:
        access = self._connection.access
        joined = self._connection.joined
        sql = statement.decode(errors="replace") if isinstance(statement, bytes) else str(statement)
        joined.note(sql, (arguments, named))
        with blocking(joined.statement()):
            followers = list(known_followers(session_of(access.lease.db)))
            for savepoints in followers:
                savepoints.sending(sql)
            try:
                result = method(statement, *arguments, **named)
            except Exception as error:
                if access.watch:
                    access.watch.saw(error)
                raise
            for savepoints in followers:
                savepoints.succeeded(sql)
        return self if result is self._target else result
