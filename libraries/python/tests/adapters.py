"""Lets one `async def` handler run on each adapter, on a pool that the application has made itself."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import wraps
from typing import Any

import pytest
from django.db import connections, transaction
from psycopg import AsyncConnection, Connection
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine, make_url, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from sagamesh import Database, Service
from sagamesh._database import drive, invoke
from sagamesh.django import Django, database_settings
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy
from sagamesh.testing import Bed

Adapter = Callable[[], Database[Any]]
ADAPTERS: list[Adapter] = [Psycopg, AsyncPsycopg, SQLAlchemy, AsyncSQLAlchemy, Django]
every_adapter = pytest.mark.parametrize("adapter", ADAPTERS)


@contextmanager
def own_pool(service: Service[Any], url: str, size: int = 1) -> Iterator[None]:
    """Gives `service` a pool of `size` connections, with its library's defaults. Its bed closes that pool."""
    kind: Any = type(service.database)
    if kind in (Psycopg, AsyncPsycopg):
        pool: Any = AsyncConnectionPool if kind.is_async else ConnectionPool
        options = {"kwargs": {"row_factory": dict_row}, "check": pool.check_connection if kind.is_async else None}
        service.database = kind(pool(url, min_size=size, open=False, **options))
    elif kind is not Django:
        create: Any = create_async_engine if kind.is_async else create_engine
        spelled = make_url(url).set(drivername="postgresql+psycopg")
        service.database = kind(create(spelled, pool_size=size, max_overflow=0, pool_pre_ping=kind.is_async))
    else:
        connections.settings["default"].update(database_settings(url), OPTIONS={"pool": {"min_size": size}})
    try:
        yield
    finally:
        if kind is Django:
            db: Any = connections["default"]
            db.close_pool()


def styled(service: Service[Any], handler: Callable[..., Any]) -> Any:
    @wraps(handler)
    def blocking(*arguments: Any, **named: Any) -> Any:
        return drive(handler(*arguments, **named))

    return handler if service.database.is_async else blocking


async def execute(db: Any, statement: str) -> None:
    if isinstance(db, Session | AsyncSession):
        await invoke(db.execute, text(statement))
    else:
        await invoke(db.cursor().execute, statement)


async def scalar(db: Any, statement: str) -> Any:
    if isinstance(db, Session | AsyncSession):
        return await invoke(db.scalar, text(statement))
    cursor = db.cursor()
    await invoke(cursor.execute, statement)
    return (await invoke(cursor.fetchone))[0]


@asynccontextmanager
async def savepoint(db: Any) -> AsyncIterator[None]:
    """The ORM's own."""
    if isinstance(db, AsyncSession | AsyncConnection):
        async with db.begin_nested() if isinstance(db, AsyncSession) else db.transaction():
            yield
    elif isinstance(db, Session | Connection):
        with db.begin_nested() if isinstance(db, Session) else db.transaction():
            yield
    else:
        with transaction.atomic():
            yield


def open_transactions(bed: Bed) -> int:
    sessions = "select 1 from pg_stat_activity where datname = current_database() and state like 'idle in transaction%'"
    return len(bed.sql(sessions))
