"""The adapters for psycopg 3, whose `tx.db` is a connection."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, TypeAlias

from psycopg import AsyncConnection, Connection, IsolationLevel, OperationalError
from psycopg.rows import tuple_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from . import _effects
from ._database import Database, database_url
from ._effects import Publishes

__all__ = ["AsyncPsycopg", "AsyncTx", "Psycopg", "Tx"]

Tx: TypeAlias = _effects.Tx[Connection[Any], Publishes]
AsyncTx: TypeAlias = _effects.Tx[AsyncConnection[Any], Publishes]

# A wait for a connection ends well before the sidecar's timeout, which would use an attempt.
_POOL: dict[str, Any] = {"min_size": 1, "max_size": 16, "timeout": 5, "reconnect_timeout": 5, "open": False}


class Psycopg(Database[Connection[Any]]):
    """For `def` handlers. It takes your pool or a URL, and by default makes a pool for `MESH_DATABASE_URL`."""

    def __init__(self, source: ConnectionPool[Any] | str | None = None) -> None:
        if not isinstance(source, ConnectionPool):
            source = ConnectionPool(source or database_url(), configure=self._configure, check=self._check, **_POOL)
        self.pool: ConnectionPool[Any] = source

    def _configure(self, db: Connection[Any]) -> None:
        db.set_isolation_level(IsolationLevel.READ_COMMITTED)

    def _check(self, db: Connection[Any]) -> None:
        try:
            ConnectionPool.check_connection(db)
        except OperationalError:
            # After a restart all are broken, and the pool would back off between them.
            self.pool.check()
            raise

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Connection[Any]]:
        self.pool.open()
        # Inside `transaction()`, psycopg refuses a handler's `commit()` and `rollback()`.
        with self.pool.connection() as db, db.transaction():
            yield db

    async def select(self, db: Connection[Any], function: str, *arguments: str) -> str:
        with db.cursor(row_factory=tuple_row) as cursor:
            return str(cursor.execute(_statement(function, arguments), arguments).fetchall()[0][0])

    def redirect(self, url: str) -> Callable[[], None]:
        former, self.pool = self.pool, ConnectionPool(url, kwargs=self.pool.kwargs, check=self._check, **_POOL)
        return lambda: setattr(self, "pool", former)

    async def close(self) -> None:
        self.pool.close()


class AsyncPsycopg(Database[AsyncConnection[Any]]):
    """For `async def` handlers. It takes your pool or a URL, and by default makes a pool for `MESH_DATABASE_URL`."""

    is_async = True

    def __init__(self, source: AsyncConnectionPool[Any] | str | None = None) -> None:
        if not isinstance(source, AsyncConnectionPool):
            source = AsyncConnectionPool(
                source or database_url(), configure=self._configure, check=self._check, **_POOL
            )
        self.pool: AsyncConnectionPool[Any] = source

    async def _configure(self, db: AsyncConnection[Any]) -> None:
        await db.set_isolation_level(IsolationLevel.READ_COMMITTED)

    async def _check(self, db: AsyncConnection[Any]) -> None:
        try:
            await AsyncConnectionPool.check_connection(db)
        except OperationalError:
            await self.pool.check()
            raise

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncConnection[Any]]:
        await self.pool.open()
        async with self.pool.connection() as db, db.transaction():
            yield db

    async def select(self, db: AsyncConnection[Any], function: str, *arguments: str) -> str:
        async with db.cursor(row_factory=tuple_row) as cursor:
            await cursor.execute(_statement(function, arguments), arguments)
            return str((await cursor.fetchall())[0][0])

    def redirect(self, url: str) -> Callable[[], None]:
        former, self.pool = self.pool, AsyncConnectionPool(url, kwargs=self.pool.kwargs, check=self._check, **_POOL)
        return lambda: setattr(self, "pool", former)

    async def close(self) -> None:
        await self.pool.close()


def _statement(function: str, arguments: tuple[str, ...]) -> bytes:
    return f"select mesh.{function}({', '.join('%s' for _ in arguments)})".encode()
