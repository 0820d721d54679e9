"""The adapters for SQLAlchemy 2, whose `tx.db` is a session.

The session joins a transaction of its connection. So its `commit()` only flushes, and existing code that calls it works
inside a handler. Its `rollback()` ends that transaction, and fails the delivery.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from typing import Any, TypeAlias

from sqlalchemy import URL, Engine, create_engine, func, make_url, select
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, sessionmaker

from . import _effects
from ._database import Database, Unavailable, database_url, transaction_ended
from ._effects import Publishes
from ._errors import DeclarationError

__all__ = ["AsyncSQLAlchemy", "AsyncTx", "SQLAlchemy", "Tx", "engine_url"]

Tx: TypeAlias = _effects.Tx[Session, Publishes]
AsyncTx: TypeAlias = _effects.Tx[AsyncSession, Publishes]

# A wait for a connection ends well before the sidecar's timeout, which would use an attempt.
_POOL: dict[str, Any] = {"pool_size": 16, "max_overflow": 0, "pool_timeout": 5, "pool_pre_ping": True}
_POOL["isolation_level"] = "READ COMMITTED"
_JOINED = "sagamesh.transaction"


def engine_url(url: str | None = None) -> URL:
    """`url`, or else `MESH_DATABASE_URL`, as SQLAlchemy spells it for the driver psycopg."""
    return make_url(url or database_url()).set(drivername="postgresql+psycopg")


class SQLAlchemy(Database[Session]):
    """For `def` handlers. It takes your engine or session factory, and by default connects to `MESH_DATABASE_URL`."""

    def __init__(self, source: Engine | sessionmaker[Any] | None = None) -> None:
        if not isinstance(source, sessionmaker):
            source = sessionmaker(source or create_engine(engine_url(), **_POOL))
        self.sessions: sessionmaker[Session] = source
        _check_bound(source.kw, Engine)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Session]:
        with self.sessions.kw["bind"].begin() as connection, self.sessions(**_joining(connection)) as db:
            yield db

    async def select(self, db: Session, function: str, *arguments: str) -> str:
        return _select(db, function, arguments)

    def redirect(self, url: str) -> Callable[[], None]:
        return _rebind(self.sessions, create_engine(engine_url(url), **_POOL))

    async def close(self) -> None:
        self.sessions.kw["bind"].dispose()


class AsyncSQLAlchemy(Database[AsyncSession]):
    """For `async def` handlers. It takes what `SQLAlchemy` does, in the async forms."""

    is_async = True

    def __init__(self, source: AsyncEngine | async_sessionmaker[Any] | None = None) -> None:
        if not isinstance(source, async_sessionmaker):
            source = async_sessionmaker(source or create_async_engine(engine_url(), **_POOL), expire_on_commit=False)
        self.sessions: async_sessionmaker[AsyncSession] = source
        _check_bound(source.kw, AsyncEngine)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncSession]:
        try:
            connection = await self.sessions.kw["bind"].connect()
        except OSError as error:
            # asyncpg passes on the socket's error.
            raise Unavailable from error
        async with aclosing(connection), connection.begin(), self.sessions(**_joining(connection)) as db:
            yield db

    async def select(self, db: AsyncSession, function: str, *arguments: str) -> str:
        return await db.run_sync(_select, function, arguments)

    def redirect(self, url: str) -> Callable[[], None]:
        return _rebind(self.sessions, create_async_engine(engine_url(url), **_POOL))

    async def close(self) -> None:
        await self.sessions.kw["bind"].dispose()


def _check_bound(options: dict[str, Any], engine: type) -> None:
    # With `binds`, a model's writes would take another connection, and commit apart from the claim.
    if not isinstance(options.get("bind"), engine) or options.get("binds"):
        raise DeclarationError(f"the adapter needs an {engine.__name__}, or sessions that are bound to exactly one")


def _rebind(sessions: sessionmaker[Any] | async_sessionmaker[Any], engine: Engine | AsyncEngine) -> Callable[[], None]:
    """Changes the factory in place, so that the application's own sessions follow."""
    former = sessions.kw["bind"]
    sessions.configure(bind=engine)
    return lambda: sessions.configure(bind=former)


def _joining(connection: Any) -> dict[str, Any]:
    return {
        "bind": connection,
        "join_transaction_mode": "rollback_only",
        "info": {_JOINED: connection.get_transaction()},
    }


def _select(db: Session, function: str, arguments: tuple[str, ...]) -> str:
    if _JOINED in db.info and not db.info[_JOINED].is_active:
        raise transaction_ended()
    db.flush()
    return str(db.scalar(select(getattr(func.mesh, function)(*arguments))))
