"""Inside a handler, the application's own pool, engine and sessions join the handler's transaction."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest
from django.db import connection as django_connection
from flask import Flask, g
from flask_sqlalchemy import SQLAlchemy as Extension
from sqlalchemy import NullPool, create_engine, select, text
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, scoped_session, sessionmaker

from adapters import Adapter, every_adapter, execute, open_transactions, savepoint, scalar, styled
from sagamesh import Service, Tx, outside_transaction
from sagamesh._database import invoke
from sagamesh.django import Django
from sagamesh.flask import mount
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy, engine_url
from sagamesh.testing import Bed, StartBed
from shop import Ordered, Stocked, committed, delivery, post, until

on_pools = pytest.mark.parametrize("adapter", [Psycopg, AsyncPsycopg, SQLAlchemy, AsyncSQLAlchemy])
on_async_pools = pytest.mark.parametrize("adapter", [AsyncPsycopg, AsyncSQLAlchemy])
ROUTE = "/mesh/subscribers/stock"


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"
    name: Mapped[str] = mapped_column(primary_key=True)
    count: Mapped[int] = mapped_column(default=0)


@asynccontextmanager
async def own(service: Service[Any]) -> AsyncIterator[Any]:
    """A connection or a session as the application's other code takes it. It commits at the end of the block."""
    database: Any = service.database
    if isinstance(database, Django):
        yield django_connection
        return
    block = database.pool.connection() if hasattr(database, "pool") else database.sessions.begin()
    if database.is_async:
        async with block as db:
            yield db
    else:
        with block as db:
            yield db


async def insert(service: Service[Any], name: str) -> None:
    async with own(service) as db:
        await execute(db, f"insert into item (name) values ('{name}')")


class Shop:
    """Its subscriber runs the function that the test gives it, and publishes."""

    def __init__(self, start_bed: StartBed, adapter: Adapter) -> None:
        self.service = Service("shop", adapter())

        async def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
            await self._work(tx, event.name)
            tx.publish(Stocked(name=event.name))

        self.service.subscriber("stock", batch=4)(styled(self.service, stock))
        self.bed = start_bed(self.service)

    def deliver(self, work: Callable[[Any, str], Any], *names: str) -> Any:
        self._work = work
        events = [delivery(self.bed, "stock", name) for name in names or ["pen"]]
        return post(self.service, ROUTE, events if names else events[0], self.bed)


def names(bed: Bed) -> list[str]:
    return [name for (name,) in bed.sql("select name from item order by name")]


@every_adapter
def test_only_an_explicit_second_connection_outlives_a_failure(start_reused_bed: StartBed, adapter: Adapter) -> None:
    shop = Shop(start_reused_bed, adapter)

    async def restock(tx: Any, name: str) -> None:
        await insert(shop.service, name)
        assert await scalar(tx.db, f"select count(*) from item where name = '{name}'") == 1

    async def fail(tx: Any, name: str) -> None:
        await restock(tx, name)
        with outside_transaction():
            await insert(shop.service, "audit")
        await restock(tx, "ink")
        raise ValueError("the stock is closed")

    assert "the stock is closed" in shop.deliver(fail).text
    assert (names(shop.bed), committed(shop.bed)) == (["audit"], (0, 1, 0))
    assert shop.deliver(restock).status == 200
    assert (names(shop.bed), committed(shop.bed), open_transactions(shop.bed)) == (["audit", "pen"], (1, 2, 1), 0)


@on_pools
def test_a_rollback_fails_the_handler_only_after_a_write(start_reused_bed: StartBed, adapter: Adapter) -> None:
    shop = Shop(start_reused_bed, adapter)

    async def roll_back(statement: str) -> None:
        with suppress(LookupError):
            async with own(shop.service) as db:
                await execute(db, statement)
                raise LookupError

    async def go_on(tx: Any, name: str) -> None:
        await insert(shop.service, name)
        await roll_back("select 1 from item for update")
        async with own(shop.service) as db:
            with suppress(LookupError):
                async with savepoint(db):
                    tx.publish(Stocked(name="undone"))
                    await execute(db, "insert into item (name) values ('undone')")
                    raise LookupError

    refused = shop.deliver(lambda *_: roll_back("insert into item (name) values ('undone')"))
    assert (refused.status, "`tx.db`" in refused.text, committed(shop.bed)) == (500, True, (0, 0, 0))
    assert shop.deliver(go_on).status == 200
    assert (names(shop.bed), committed(shop.bed)) == (["pen"], (1, 1, 1))


@on_pools
def test_a_batch_sees_the_statements_that_join(start_reused_bed: StartBed, adapter: Adapter) -> None:
    shop = Shop(start_reused_bed, adapter)

    async def set_tenant(_: Any, name: str) -> None:
        async with own(shop.service) as db:
            await execute(db, f"select set_config('shop.tenant', '{name}', true)")

    assert len(shop.deliver(lambda _, name: insert(shop.service, name), "ink", "pad").json["handler_ms"]) == 2
    assert shop.bed.sql("select count(*), count(distinct xmin::text) from item") == [(2, 1)]
    assert shop.deliver(set_tenant, "cup", "mug").json["handler_ms"] == []


@on_async_pools
def test_background_work_is_neither_lost_nor_cut_in_two(start_reused_bed: StartBed, adapter: Adapter) -> None:
    shop, tasks = Shop(start_reused_bed, adapter), []

    async def straddle(has_begun: asyncio.Event) -> None:
        async with own(shop.service) as db:
            await execute(db, "insert into item (name) values ('first')")
            has_begun.set()
            await execute(db, "insert into item (name) values ('second')")
        async with own(shop.service) as db:
            await execute(db, "update item set count = 1")

    async def start(*_: Any) -> None:
        await asyncio.gather(insert(shop.service, "ink"), insert(shop.service, "pad"))
        has_begun = asyncio.Event()
        tasks.append(asyncio.create_task(straddle(has_begun)))
        await has_begun.wait()

    async def leave_and_fail(*_: Any) -> None:
        tasks.append(asyncio.create_task(insert(shop.service, "later")))
        raise ValueError

    assert [shop.deliver(start).status, shop.deliver(leave_and_fail).status] == [200, 500]
    until(lambda: all(task.done() for task in tasks))
    assert [task.exception() for task in tasks] == [None, None]
    counted = shop.bed.sql("select name from item where count = 1 and name <> 'later' order by name")
    assert (counted, "later" in names(shop.bed)) == ([("first",), ("ink",), ("pad",), ("second",)], True)


@pytest.mark.parametrize("adapter", [SQLAlchemy, AsyncSQLAlchemy])
def test_what_a_session_has_not_flushed_is_never_dropped(start_reused_bed: StartBed, adapter: Adapter) -> None:
    shop = Shop(start_reused_bed, adapter)
    database: Any = shop.service.database

    async def leave_open(_: Any, name: str) -> None:
        database.sessions().add(Item(name=name))

    async def close(_: Any, name: str) -> None:
        session = database.sessions()
        session.add(Item(name=name))
        await invoke(session.close)

    async def ask_for_more(*_: Any) -> None:
        engine = database.sessions.kw["bind"].execution_options(isolation_level="SERIALIZABLE")
        await execute(database.sessions(bind=engine), "select 1")

    for misdeed in (close, ask_for_more):
        assert "`tx.db`" in shop.deliver(misdeed).text
    assert shop.deliver(leave_open).status == 200
    assert committed(shop.bed) == (1, 1, 1)


def test_a_scoped_session_starts_afresh_and_an_earlier_connection_cannot_write(start_reused_bed: StartBed) -> None:
    shop = Shop(start_reused_bed, SQLAlchemy)
    database: Any = shop.service.database
    session = scoped_session(database.sessions, scopefunc=lambda: "one for all")

    async def add(_: Any, name: str) -> None:
        session.add(Item(name=name))
        assert name != "ink", "no ink"

    assert [shop.deliver(add, name).status for name in ("ink", "pad")] == [500, 200]
    assert names(shop.bed) == ["pad"]
    session.execute(text("select 1"))
    assert "`tx.db`" in shop.deliver(add).text
    session.remove()
    assert names(shop.bed) == ["pad"]


@pytest.mark.parametrize("adapter", [Psycopg, SQLAlchemy, Django])
def test_another_engine_of_the_same_database_only_reads(start_reused_bed: StartBed, adapter: Adapter) -> None:
    shop = Shop(start_reused_bed, adapter)
    url = engine_url(shop.bed.url)
    sessions, elsewhere = (sessionmaker(create_engine(it, poolclass=NullPool)) for it in (url, "sqlite://"))

    async def leave_open(_: Any, name: str) -> None:
        sessions().add(Item(name=name))

    async def commit(_: Any, name: str) -> None:
        with sessions.begin() as session:
            session.add(Item(name=name))

    async def keep_out(tx: Any, name: str) -> None:
        with sessions() as reading, elsewhere() as other:
            reading.get(Item, name)
            other.execute(text("create table note (what text)"))
        with outside_transaction():
            await commit(tx, name)

    for misdeed in (leave_open, commit):
        assert "Write on `tx.db`" in shop.deliver(misdeed).text
    assert (shop.deliver(keep_out).status, committed(shop.bed)) == (200, (1, 1, 1))


def test_the_session_of_flask_sqlalchemy_joins_also_after_a_login(start_reused_bed: StartBed) -> None:
    bed = start_reused_bed(Service("shop", Psycopg()))
    app = Flask(__name__)
    app.config["SQLALCHEMY_DATABASE_URI"] = engine_url(bed.url)
    db = Extension(app)
    with app.app_context():
        engine = db.engine
    service, attempts = Service("shop", SQLAlchemy(engine)), []

    @service.subscriber()
    def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
        db.session.add(Item(name=g.setdefault("name", event.name)))
        if event.name == "ink":
            db.session.commit()
            attempts.append(event.name)
            assert len(attempts) > 1, "the first attempt fails"
        tx.publish(Stocked(name=event.name))

    @app.before_request
    def log_in() -> None:
        g.item = db.session.scalar(select(Item).filter_by(name="pen"))

    @service.operation("POST /counts")
    def count(tx: Tx[Any, Stocked]) -> None:
        g.item.count += 1
        tx.publish(Stocked(name="pen"))

    mount(app, service)
    client, ink = app.test_client(), delivery(bed, "stock", "ink")
    events = [delivery(bed, "stock", "pen"), ink, ink]
    assert [client.post(ROUTE, json=event).status_code for event in events] == [200, 500, 200]
    assert client.post("/counts", json={}).status_code < 300
    batch = client.post(ROUTE, json=[delivery(bed, "stock", name) for name in ("cup", "mug")])
    assert len(batch.get_json()["handler_ms"]) == 2
    assert bed.sql("select name, count from item order by name") == [("cup", 0), ("ink", 0), ("mug", 0), ("pen", 1)]
    assert (committed(bed), open_transactions(bed)) == ((4, 4, 5), 0)
    engine.dispose()
