"""The adapters for psycopg 3, whose `tx.db` is a connection."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, nullcontext
from functools import partial
from typing import Any, TypeAlias

from psycopg import (
    AsyncClientCursor,
    AsyncConnection,
    AsyncCursor,
    AsyncRawCursor,
    ClientCursor,
    Connection,
    Cursor,
    RawCursor,
)
from psycopg.rows import tuple_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from . import _connections, _effects, _pools, _psycopg_access
from ._adapter import Adapter
from ._address import CONNECT_SECONDS, configured_url, database_url, password_file, pool_size
from ._database import Db, drive, invoke
from ._drivers import is_quiet
from ._effects import Publishes
from ._lease import Lease
from ._patience import limit
from ._pool_access import PoolAccess
from ._savepoints import Savepoints
from ._screen import Screen
from ._watch import Watch, current_watch, selection

__all__ = ["AsyncPsycopg", "AsyncTx", "Psycopg", "Tx"]

Tx: TypeAlias = _effects.Tx[Connection[Any], Publishes]
AsyncTx: TypeAlias = _effects.Tx[AsyncConnection[Any], Publishes]

# A firewall forgets an idle connection only after minutes.
_PING_AFTER_SECONDS = 120


class _OnPool(Adapter[Db]):
    """The part that is the same for both styles."""

    pool: Any

    def __init__(self, source: Any) -> None:
        # An adopted pool reads a password file for each connection, if the URL still names it.
        default = configured_url() if password_file(configured_url()) else database_url()
        self.pool = self._new_pool(source or default) if isinstance(source, str | None) else source
        self._adopt(self.pool)

    def redirect(self, url: str) -> Callable[[], None]:
        former, self.pool = self.pool, self._new_pool(url, kwargs=self.pool.kwargs)
        return lambda: setattr(self, "pool", former)

    async def close(self) -> None:
        await self._sentinel.stop()
        await invoke(self.pool.close)

    def _adopt(self, pool: Any) -> None:
        if _pools.adopt(pool, self._sentinel, is_async=self.is_async):
            _psycopg_access.restrict_pool(pool, self)

    def _new_pool(self, url: str, **options: Any) -> Any:
        kind: Any = AsyncConnectionPool if self.is_async else ConnectionPool
        options |= {"min_size": 1, "max_size": pool_size(), "timeout": limit(CONNECT_SECONDS), "open": False}

        async def check(db: Any) -> None:
            # This serves the application's own use of the pool. The library repeats a begin instead.
            if not current_watch.get() and (self._sentinel.has_rested(db, _PING_AFTER_SECONDS) or not is_quiet(db)):
                await invoke(kind.check_connection, db)

        options["check"] = check if self.is_async else lambda db: drive(check(db))
        return kind(url, **options)

    @asynccontextmanager
    async def _checked_out(self, watch: Watch) -> AsyncIterator[Any]:
        pool = self.pool
        self._adopt(pool)
        await invoke(pool.open)
        db = await invoke(pool.getconn)
        self._sentinel.hold(db)
        if not self.is_async:
            watch.give_back = partial(_pools.make_room, pool)
        try:
            yield db
        except Exception as error:
            if watch.is_committing or not watch.has_begun:
                watch.saw(error)
            raise
        finally:
            watch.release()
            if watch.is_down or watch.is_overdue:
                db.pgconn.finish()
            await invoke(pool.putconn, db)
            await _pools.replace_connections(pool, watch)

    def _begin(self, watch: Watch) -> None:
        self._sentinel.answered(watch.connection)
        watch.begin()

    def _pool_use(self) -> tuple[int, int] | None:
        return _pools.use_of(self.pool)

    async def _connect_apart(self) -> Any:
        self._adopt(self.pool)
        db = await _pools.connect_apart(self.pool)
        db.row_factory = tuple_row
        db.prepare_threshold = None
        await invoke(db.set_autocommit, True)
        return db

    def _lend(self, db: Db, lease: Lease) -> AbstractAsyncContextManager[Db]:
        return _connections.lending(db, lease) if _is_connection(db) else super()._lend(db, lease)

    def _enlist(self, access: PoolAccess, *, join_pool: bool) -> AbstractContextManager[None]:
        if join_pool and _is_connection(access.lease.db):
            _psycopg_access.join_pool(access)
        return nullcontext()

    @asynccontextmanager
    async def _follow(self, db: Db, savepoints: Savepoints) -> AsyncIterator[None]:
        followers = _connections.prepare(db) if _is_connection(db) else []
        followers.append(savepoints)
        try:
            yield
        finally:
            followers.remove(savepoints)

    def _refuse_hooks(self) -> None:
        super()._refuse_hooks()
        _pools.refuse_callbacks(self.pool)

    def _screen(self, db: Db, screen: Screen) -> AbstractContextManager[None]:
        return _connections.screening(db, screen) if _is_connection(db) else super()._screen(db, screen)


class Psycopg(_OnPool[Connection[Any]]):
    """For `def` handlers. It takes your pool or a URL, and by default makes a pool for `MESH_DATABASE_URL`.

    The default pool has 16 connections, unless mesh.toml sets `connections`. If your pool has a `check` or `reset`
    function of your own, work runs alone whatever its `batch`, so that the function runs for each handler.
    """

    pool: ConnectionPool[Any]

    def __init__(self, source: ConnectionPool[Any] | str | None = None) -> None:
        super().__init__(source)

    @asynccontextmanager
    async def _watched_transaction(self, watch: Watch) -> AsyncIterator[Connection[Any]]:
        async with self._checked_out(watch) as db:
            # Inside `transaction()`, psycopg refuses a handler's `commit()` and `rollback()`.
            with db.transaction():
                self._begin(watch)
                yield db
                watch.is_committing = True

    async def select(self, db: Connection[Any], function: str, *arguments: str) -> str:
        with _cursor(db) as cursor:
            cursor.execute(_statement(function, arguments), arguments, prepare=False)
            return str(cursor.fetchall()[0][0])


class AsyncPsycopg(_OnPool[AsyncConnection[Any]]):
    """For `async def` handlers. It takes your pool or a URL, and by default makes a pool for `MESH_DATABASE_URL`."""

    is_async = True
    pool: AsyncConnectionPool[Any]

    def __init__(self, source: AsyncConnectionPool[Any] | str | None = None) -> None:
        super().__init__(source)

    @asynccontextmanager
    async def _watched_transaction(self, watch: Watch) -> AsyncIterator[AsyncConnection[Any]]:
        async with self._checked_out(watch) as db, db.transaction():
            self._begin(watch)
            yield db
            watch.is_committing = True

    async def select(self, db: AsyncConnection[Any], function: str, *arguments: str) -> str:
        async with _cursor(db) as cursor:
            await cursor.execute(_statement(function, arguments), arguments, prepare=False)
            return str((await cursor.fetchall())[0][0])


def _is_connection(db: object) -> bool:
    """A subclass of an adapter may give its handlers something else."""
    return isinstance(db, (Connection, AsyncConnection))


def _cursor(db: Any) -> Any:
    """A cursor that binds `%s` at the server. It is of the connection's own kind if possible, which may be traced."""
    if issubclass(db.cursor_factory, ClientCursor | AsyncClientCursor | RawCursor | AsyncRawCursor):
        kind: Any = AsyncCursor if isinstance(db, AsyncConnection) else Cursor
        return kind(db, row_factory=tuple_row)
    return db.cursor(row_factory=tuple_row)


def _statement(function: str, arguments: tuple[str, ...]) -> str:
    """Send it unprepared, because some poolers lose prepared statements."""
    return selection(function, ["%s"] * len(arguments))
