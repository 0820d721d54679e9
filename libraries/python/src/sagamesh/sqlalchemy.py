"""The adapters for SQLAlchemy 2, whose `tx.db` is a session.

In a handler the session's `commit()` only flushes, so existing code that calls it works. Its `rollback()` ends the
transaction, and fails the delivery. The engine's other sessions and connections need `join_pool=True`.
"""

import ssl
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, nullcontext
from typing import Any, TypeAlias

import sqlalchemy

if sqlalchemy.__version__.startswith("1."):
    raise ImportError(f"sagamesh needs SQLAlchemy 2.0.20 or newer, and {sqlalchemy.__version__} is installed")

from sqlalchemy import URL, Connection, CreateEnginePlugin, Dialect, Engine, create_engine, event, make_url, text
from sqlalchemy.dialects import plugins
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, sessionmaker
from sqlalchemy.pool import QueuePool
from sqlalchemy.util import greenlet_spawn

from . import _effects
from ._adapter import Adapter
from ._address import (
    CONNECT_SECONDS,
    PasswordFile,
    configured_url,
    for_libpq,
    password_file,
    pool_size,
    system_authorities,
    with_defaults,
)
from ._application_sessions import bind_flask_session
from ._database import Db, drive, invoke
from ._drivers import driver_of
from ._effects import Publishes
from ._engine_access import joining_engine, restrict_engine
from ._errors import DeclarationError
from ._flask_session import flask_sessions, release_if_only_read, session_set_aside
from ._lease import Lease, guarding
from ._patience import limit
from ._pool_access import PoolAccess
from ._savepoints import Savepoints
from ._screen import Screen
from ._sessions import Owned, flush, followers_of, note_error, owner_of, session_of
from ._shared_sessions import refuse_listeners, screening, sharing
from ._watch import Watch, selection

__all__ = ["AsyncSQLAlchemy", "AsyncTx", "SQLAlchemy", "Tx", "engine_url"]

Tx: TypeAlias = _effects.Tx[Session, Publishes]
AsyncTx: TypeAlias = _effects.Tx[AsyncSession, Publishes]

_AFTER_COMMIT = "_sagamesh_after_commit"


def engine_url(url: str | None = None) -> URL:
    """`url`, or else `MESH_DATABASE_URL`, as SQLAlchemy spells it for the driver psycopg.

    Build your engine from it, because `meshctl sync` imports your code without a database. With a
    `password_file`, such an engine reads that file for each connection.
    """
    spelled = make_url(for_libpq(url := url or configured_url())).set(drivername="postgresql+psycopg")
    if not (file := password_file(url)):
        return spelled
    query = {"plugin": "sagamesh", "password_file": file.path}
    return spelled.difference_update_query(["password"]).update_query_dict(query)


class _PasswordFilePlugin(CreateEnginePlugin):
    def update_url(self, url: URL) -> URL:
        self._file = PasswordFile(str(url.query["password_file"]))
        return url.difference_update_query(["password_file"])

    def engine_created(self, engine: Engine) -> None:
        @event.listens_for(engine, "do_connect")
        def set_password(_dialect: Dialect, _record: Any, _arguments: list[Any], parameters: dict[str, Any]) -> None:
            parameters["password"] = str(self._file)


plugins.register("sagamesh", __name__, _PasswordFilePlugin.__name__)


class _OnEngine(Adapter[Db]):
    """The part that is the same for both styles."""

    sessions: Any

    @asynccontextmanager
    async def _watched_transaction(self, watch: Watch) -> AsyncIterator[Db]:
        self._adopt()
        bound = await invoke(self.sessions.kw["bind"].connect)
        connection = bound.sync_connection if self.is_async else bound
        db = self.sessions(bind=bound, join_transaction_mode="control_fully")
        owned = Owned(db, session_of(db), connection, watch)
        try:
            await self._blocking(self._begin, owned, connection, watch)
            yield db
            await self._blocking(owned.commit)
        finally:
            await self._blocking(owned.close)

    async def select(self, db: Db, function: str, *arguments: str) -> str:
        return str(await self._blocking(_select, session_of(db), function, arguments))

    def redirect(self, url: str) -> Callable[[], None]:
        # The factory is changed in place, so that the application's own sessions follow.
        former = self.sessions.kw["bind"]
        self.sessions.configure(bind=self._new_engine(url))
        self._adopt()
        return lambda: self.sessions.configure(bind=former)

    async def close(self) -> None:
        await self._sentinel.stop()
        await invoke(self.sessions.kw["bind"].dispose)

    def _new_engine(self, url: str | None = None) -> Any:
        create = create_async_engine if self.is_async else create_engine
        pool = {"pool_size": pool_size(), "max_overflow": 0, "pool_timeout": limit(CONNECT_SECONDS)}
        # The connection that was used last has its plans made and cached.
        return create(engine_url(url), pool_use_lifo=True, pool_pre_ping=True, **pool)

    async def _blocking(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Calls SQLAlchemy's blocking interface, as its async one does."""
        return await greenlet_spawn(function, *arguments) if self.is_async else function(*arguments)

    def _adopt(self) -> Engine:
        """Puts the sessions' engine under the sentinel. It is safe to repeat."""
        bind = self.sessions.kw["bind"]
        sentinel = self._sentinel
        engine: Engine = bind.sync_engine if self.is_async else bind
        if sentinel.adopts(engine.pool):
            restrict_engine(engine.pool, engine, self)
        if not sentinel.adopts(engine):
            return engine
        ping = engine.dialect.do_ping

        def hold(connection: Any, *_: Any) -> None:
            sentinel.hold(driver_of(connection))

        def hold_new(connection: Any, *_: Any) -> None:
            hold(connection)
            sentinel.answered(driver_of(connection))

        def hold_and_ping(connection: Any) -> bool:
            hold(connection)
            is_alive = ping(connection)
            sentinel.answered(driver_of(connection))
            return is_alive

        # No event precedes the pool's ping.
        vars(engine.dialect)["do_ping"] = hold_and_ping
        event.listen(engine, "connect", hold_new, insert=True)
        event.listen(engine, "checkout", hold, insert=True)
        event.listen(engine, "do_connect", _add_defaults)
        event.listen(engine, "handle_error", note_error)
        return engine

    def _begin(self, owned: Owned, connection: Connection, watch: Watch) -> None:
        if not self.is_async:
            watch.give_back = connection.connection.detach
        if self._sentinel.needs_ping(watch.connection):
            try:
                connection.exec_driver_sql("select 1")
                connection.rollback()
            except Exception:
                # After a disconnect, SQLAlchemy replaces all connections of its pool.
                watch.is_down = True
                raise
            self._sentinel.answered(watch.connection)
        watch.begin()
        owned.begin()

    def _pool_use(self) -> tuple[int, int] | None:
        pool = self._adopt().pool
        if not isinstance(pool, QueuePool) or pool._max_overflow < 0:
            return None
        return pool.checkedout(), pool.size() + pool._max_overflow

    async def _connect_apart(self) -> Any:
        engine = self._adopt()
        # The first connection initializes the dialect, and only its own pool makes the others wait for that.
        pooled = (engine.pool if engine.dialect.server_version_info is None else engine.pool.recreate()).connect()
        connection: Any = pooled.dbapi_connection
        pooled.detach()
        engine.dialect.set_isolation_level(connection, "AUTOCOMMIT")
        return connection

    async def _run_apart(self, work: Coroutine[Any, Any, Any]) -> Any:
        return await (greenlet_spawn(drive, work) if self.is_async else super()._run_apart(work))

    def _lend(self, db: Db, lease: Lease) -> AbstractAsyncContextManager[Db]:
        if owned := owner_of(session_of(db)):
            owned.lease = lease
        return guarding(db, lease)

    def _enlist(self, access: PoolAccess, *, join_pool: bool) -> AbstractContextManager[None]:
        if sessions := flask_sessions(self):
            # An operation's `context` may have read on it since the request began.
            release_if_only_read(sessions())
        owned = owner_of(session_of(access.lease.db))
        if owned and join_pool:
            return joining_engine(access, owned, is_async=self.is_async)
        bind_flask_session(access)
        return nullcontext()

    def _set_connection_aside(self) -> AbstractContextManager[None]:
        return session_set_aside(self)

    @asynccontextmanager
    async def _follow(self, db: Db, savepoints: Savepoints) -> AsyncIterator[None]:
        followers = await self._blocking(followers_of, session_of(db))
        followers.append(savepoints)
        try:
            yield
        finally:
            followers.remove(savepoints)

    def _screen(self, db: Db, screen: Screen) -> AbstractContextManager[None]:
        bind = session_of(db).bind
        return screening(bind, screen) if isinstance(bind, Connection) else super()._screen(db, screen)

    async def _flush(self, db: Db) -> None:
        await self._blocking(flush, session_of(db))

    def _refuse_hooks(self) -> None:
        super()._refuse_hooks()
        refuse_listeners(self.sessions, self._adopt())

    def _share(self, db: Db) -> AbstractContextManager[Callable[[], None]]:
        return sharing(db, session_of(db), self.sessions.kw.get("info") or {})

    def _after_commit(self, db: Db, function: Callable[[], None]) -> None:
        session = session_of(db)
        if _AFTER_COMMIT not in vars(session):
            event.listen(session, "after_commit", _committed)
        vars(session)[_AFTER_COMMIT] = function


class SQLAlchemy(_OnEngine[Session]):
    """For `def` handlers. It takes your engine or session factory, and by default connects to `MESH_DATABASE_URL`.

    The default engine has 16 connections, unless mesh.toml sets `connections`. Your own engine may use psycopg,
    psycopg2 or, with `AsyncSQLAlchemy`, asyncpg.

    Your `before_commit` and `after_commit` listeners run around the real commit, and not for a rollback. When a
    `begin_nested()` block ends, only `before_commit` runs. If `after_commit` fails, the commit stands.

    Work runs alone, whatever its `batch`, if you listen to the begin or end of a transaction or to the pool's checkout,
    or override those methods of `Session`. So does a handler that adds a listener or an option to its session.
    """

    sessions: sessionmaker[Session]

    def __init__(self, source: Engine | sessionmaker[Any] | None = None) -> None:
        self.sessions = source if isinstance(source, sessionmaker) else sessionmaker(source or self._new_engine())
        _check_bound(self.sessions.kw, Engine)
        self._adopt()


class AsyncSQLAlchemy(_OnEngine[AsyncSession]):
    """For `async def` handlers. It takes what `SQLAlchemy` does, in the async forms."""

    is_async = True
    sessions: async_sessionmaker[AsyncSession]

    def __init__(self, source: AsyncEngine | async_sessionmaker[Any] | None = None) -> None:
        if not isinstance(source, async_sessionmaker):
            source = async_sessionmaker(source or self._new_engine(), expire_on_commit=False)
        self.sessions = source
        _check_bound(source.kw, AsyncEngine)
        self._adopt()


def _check_bound(options: dict[str, Any], engine: type) -> None:
    # With `binds`, a model's writes would take another connection, and commit apart from the claim.
    if not isinstance(options.get("bind"), engine) or options.get("binds"):
        raise DeclarationError(f"the adapter needs an {engine.__name__}, or sessions that are bound to exactly one")


def _add_defaults(dialect: Dialect, _record: Any, arguments: list[Any], parameters: dict[str, Any]) -> None:
    if dialect.driver == "asyncpg":
        parameters.setdefault("timeout", limit(CONNECT_SECONDS))
        if "ssl" not in parameters and system_authorities({}):
            parameters["ssl"] = ssl.create_default_context()
    elif dialect.driver.startswith("psycopg") and not any(arguments):
        parameters.update(with_defaults(parameters))


def _committed(session: Session) -> None:
    if not session.in_nested_transaction() and (function := vars(session)[_AFTER_COMMIT]):
        vars(session)[_AFTER_COMMIT] = None
        function()


def _select(session: Session, function: str, arguments: tuple[str, ...]) -> Any:
    flush(session)
    values = {f"value{place}": value for place, value in enumerate(arguments)}
    return session.scalar(text(selection(function, [f":{name}" for name in values])), values)
