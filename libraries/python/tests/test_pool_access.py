"""Inside a handler, the application's own pool or engine is refused, unless it joins or works outside."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from contextvars import Context, copy_context
from typing import Any

import psycopg
import pytest
from django.db import connection as django_connection
from django.db import transaction as django_transaction
from flask import Flask, g
from flask_sqlalchemy import SQLAlchemy as Extension
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import NullPool, create_engine, event, select, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, scoped_session, sessionmaker

from adapters import Adapter, every_adapter, execute, open_transactions, own_pool, savepoint, scalar, styled
from sagamesh import Call, DeclarationError, Effects, Saga, Service, Tx, outside_transaction, step
from sagamesh._database import drive, in_context, invoke, run
from sagamesh.asgi import application
from sagamesh.django import Django
from sagamesh.flask import mount
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy, engine_url
from sagamesh.testing import Bed, StartBed
from shop import Ordered, Stocked, committed, delivery, post, send, until

ROUTE = "/mesh/subscribers/stock"
WAYS_OUT = ("`tx.db`", "`join_pool=True`", "`outside_transaction()`")
POOLS = ["Psycopg", "AsyncPsycopg", "SQLAlchemy", "AsyncSQLAlchemy", "psycopg2", "asyncpg"]
ADAPTERS: dict[str, Adapter] = {
    "Psycopg": Psycopg,
    "AsyncPsycopg": AsyncPsycopg,
    "SQLAlchemy": SQLAlchemy,
    "AsyncSQLAlchemy": AsyncSQLAlchemy,
    "psycopg2": SQLAlchemy,
    "asyncpg": AsyncSQLAlchemy,
    "Django": Django,
}
on_pools = pytest.mark.parametrize("kind", POOLS)
on_engines = pytest.mark.parametrize("kind", ["SQLAlchemy", "AsyncSQLAlchemy"])


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"
    name: Mapped[str] = mapped_column(primary_key=True)
    count: Mapped[int] = mapped_column(default=0)


class Shop:
    """Its subscriber runs the function that the test gives it, and publishes."""

    def __init__(self, start_bed: StartBed, kind: str, *, join_pool: bool = False) -> None:
        adapter: Any = ADAPTERS[kind]
        self.service = Service("shop", adapter())

        async def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
            await self._work(tx, event.name)
            tx.publish(Stocked(name=event.name))

        self.service.subscriber("stock", join_pool=join_pool)(styled(self.service, stock))
        self.bed = start_bed(self.service)
        if kind in ("psycopg2", "asyncpg"):
            create: Any = create_async_engine if adapter.is_async else create_engine
            self.service.database = adapter(create(engine_url(self.bed.url).set(drivername=f"postgresql+{kind}")))

    @property
    def database(self) -> Any:
        return self.service.database

    def deliver(self, work: Callable[[Any, str], Any], *names: str) -> Any:
        self._work = work
        events = [delivery(self.bed, "stock", name) for name in names or ["pen"]]
        return post(self.service, ROUTE, events if names else events[0], self.bed)

    @asynccontextmanager
    async def own(self) -> AsyncIterator[Any]:
        """A connection or a session as the application's other code takes it. It commits at the end of the block."""
        if isinstance(self.database, Django):
            yield django_connection
            return
        block = self.database.pool.connection() if hasattr(self.database, "pool") else self.database.sessions.begin()
        if self.database.is_async:
            async with block as db:
                yield db
        else:
            with block as db:
                yield db

    async def take(self) -> Any:
        """A connection or a session that the caller has to end, with `give_back`."""
        return await invoke(self.database.pool.getconn if hasattr(self.database, "pool") else self.database.sessions)

    async def give_back(self, db: Any) -> None:
        await (invoke(self.database.pool.putconn, db) if hasattr(self.database, "pool") else invoke(db.close))

    async def insert(self, name: str) -> None:
        async with self.own() as db:
            await insert(db, name)

    async def together(self, *works: Any) -> None:
        """Runs the coroutines in tasks, or in threads that inherit the context variables."""
        if self.database.is_async:
            await asyncio.gather(*works)
            return
        with ThreadPoolExecutor(len(works)) as threads:
            for done in [threads.submit(copy_context().run, drive, work) for work in works]:
                done.result()

    def names(self) -> list[str]:
        return [name for (name,) in self.bed.sql("select name from item order by name")]

    def published(self) -> list[str]:
        return [key for (key,) in self.bed.sql("select partition_key from mesh.outbox order by seq")]


async def insert(db: Any, name: str) -> None:
    await execute(db, f"insert into item (name) values ('{name}')")


def is_refused(answer: Any) -> bool:
    return answer.status == 500 and all(way in answer.text for way in WAYS_OUT)


@on_pools
def test_the_pool_is_refused_until_the_handler_has_ended(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind)
    inherited: list[Context] = []

    async def read(*_: Any) -> None:
        inherited.append(copy_context())
        async with shop.own() as db:
            await execute(db, "select 1")

    async def later() -> None:
        await shop.insert("ink")
        with outside_transaction():
            await shop.insert("pad")

    assert is_refused(shop.deliver(read))
    shop.bed._wait(run(in_context(inherited[0], later()), is_async=shop.database.is_async))
    assert (shop.names(), committed(shop.bed)) == (["ink", "pad"], (0, 2, 0))


@pytest.mark.parametrize("kind", ADAPTERS)
def test_only_a_second_connection_outlives_a_failure(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)

    async def restock(tx: Any, name: str) -> None:
        await shop.insert(name)
        assert await scalar(tx.db, f"select count(*) from item where name = '{name}'") == 1

    async def fail(tx: Any, name: str) -> None:
        await restock(tx, name)
        with outside_transaction():
            await shop.insert("audit")
        await restock(tx, "ink")
        raise ValueError("the stock is closed")

    assert "the stock is closed" in shop.deliver(fail).text
    assert (shop.names(), committed(shop.bed)) == (["audit"], (0, 1, 0))
    assert shop.deliver(restock).status == 200
    assert (shop.names(), committed(shop.bed), open_transactions(shop.bed)) == (["audit", "pen"], (1, 2, 1), 0)
    assert shop.deliver(restock, "cup", "mug").json["handler_ms"] == []


@every_adapter
def test_second_connections_need_no_room_in_the_pool(start_reused_bed: StartBed, adapter: Adapter) -> None:
    shop = Shop(start_reused_bed, adapter.__name__)

    async def audit(_: Any, name: str) -> None:
        with outside_transaction():
            async with shop.own() as db:
                await insert(db, name)
                with outside_transaction():
                    await shop.insert(f"{name} again")

    async def deliver_all(events: list[Any]) -> list[int]:
        answers = await asyncio.gather(*(send(application(shop.service), f"POST {ROUTE}", body) for body in events))
        return [answer.status for answer in answers]

    shop._work = audit
    with own_pool(shop.service, shop.bed.url, size=1):
        assert shop.bed._wait(deliver_all([delivery(shop.bed, "stock", name) for name in "abc"])) == [200] * 3
    assert committed(shop.bed) == (3, 6, 3)


@on_pools
def test_a_joined_transaction_is_a_savepoint(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)

    async def work(tx: Any, name: str) -> None:
        async with shop.own() as outer:
            await insert(outer, "outer")
            with suppress(LookupError):
                async with shop.own() as middle:
                    await insert(middle, "middle")
                    await shop.insert("inner")
                    tx.publish(Stocked(name="middle"))
                    raise LookupError
            with suppress(LookupError):
                async with savepoint(outer):
                    tx.publish(Stocked(name="savepoint"))
                    await insert(outer, "savepoint")
                    raise LookupError
            await shop.insert("beside")
        db = await shop.take()
        for row, end in [("committed", db.commit), ("rolled back", db.rollback), ("again", db.commit)]:
            await insert(db, row)
            await invoke(end)
        await insert(db, "closed")
        await shop.give_back(db)

    assert shop.deliver(work).status == 200
    assert (shop.names(), shop.published()) == (["again", "beside", "committed", "outer"], ["pen"])


@on_pools
def test_a_caught_error_leaves_the_handler_intact(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)

    async def work(tx: Any, name: str) -> None:
        await shop.insert(name)
        with suppress(Exception):
            await shop.insert(name)
        async with shop.own() as db:
            await insert(db, "lost with its transaction")
            with suppress(Exception):
                await insert(db, name)
        async with shop.own() as db:
            with suppress(Exception):
                await insert(db, name)
            await insert(tx.db, "noted")
            await shop.insert("logged")
            with pytest.raises(Exception, match="has failed"):
                await insert(db, "too late")

    assert shop.deliver(work).status == 200
    assert shop.names() == ["logged", "noted", "pen"]


@on_pools
def test_local_settings_end_with_the_joined_transaction(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)
    shop.bed.sql(
        "create or replace function unlock() returns text language sql as "
        "$$ select set_config('shop.unlocked', 'on', true) $$"
    )
    settings = ["shop.tenant", "shop.bypass", "shop.unlocked", "shop.bound", "work_mem"]
    read = "select concat_ws('|', {})".format(
        ", ".join(
            f"coalesce(current_setting(translate('{name.replace('.', '/')}', '/', '.'), true), '')" for name in settings
        )
    )
    seen = []

    async def work(tx: Any, _: str) -> None:
        await execute(tx.db, "select set_config('shop.tenant', 'acme', true), set_config('work_mem', '5MB', true)")
        async with shop.own() as db:
            await execute(db, "select set_config('shop.tenant', 'it''s 100', true), unlock()")
            await execute(db, "set local shop.bypass = 'on'")
            await execute(db, "set local work_mem = '7MB'")
            if hasattr(db, "get_bind"):
                await invoke(db.execute, text("select set_config(:name, 'on', true)"), {"name": "shop.bound"})
            else:
                await invoke(db.execute, "select set_config(%s, 'on', true)", ["shop.bound"])
            seen.append(await scalar(db, read))
        seen.append(await scalar(tx.db, read))

    try:
        assert shop.deliver(work).status == 200
    finally:
        shop.bed.sql("drop function unlock")
    assert seen == ["it's 100|on|on|on|7MB", "acme||||5MB"]


@on_pools
def test_concurrent_transactions_take_turns(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)
    shop.bed.sql("insert into item values ('account', 100)")
    has_begun = threading.Event()

    async def debit() -> None:
        async with shop.own() as db:
            left = await scalar(db, "select count from item where name = 'account' for update")
            await execute(db, "select pg_sleep(0.02)")
            if left >= 60:
                await execute(db, f"update item set count = {left - 60} where name = 'account'")
                await insert(db, "paid")

    async def give_up() -> None:
        with suppress(LookupError):
            async with shop.own() as db:
                await insert(db, "undone")
                has_begun.set()
                await execute(db, "select pg_sleep(0.05)")
                await execute(db, "select 1")
                raise LookupError

    async def use_tx(tx: Any) -> None:
        await (asyncio.to_thread(has_begun.wait) if shop.database.is_async else invoke(has_begun.wait))
        tx.publish(Stocked(name="meanwhile"))
        await insert(tx.db, "meanwhile")

    async def work(tx: Any, name: str) -> None:
        await shop.together(give_up(), use_tx(tx), debit(), debit())
        async with shop.own() as db:
            await insert(db, "parent")
            await shop.together(shop.insert("child"), shop.insert("sibling"))

    assert shop.deliver(work).status == 200
    assert shop.names() == ["account", "child", "meanwhile", "paid", "parent", "sibling"]
    assert (shop.bed.sql("select max(count) from item"), shop.published()) == ([(40,)], ["meanwhile", "pen"])


@on_pools
def test_what_a_savepoint_cannot_do_fails_the_handler(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)

    async def close_around(other: Callable[[], Any]) -> None:
        reader = await shop.take()
        await execute(reader, "select 1")
        await invoke(other)
        await shop.give_back(reader)

    async def commit_out_of_order(*_: Any) -> None:
        first, second = await shop.take(), await shop.take()
        await insert(first, "first")
        await insert(second, "second")
        with suppress(RuntimeError):
            await invoke(first.commit)

    misdeeds: list[Callable[[Any, str], Any]] = [
        lambda _, name: close_around(lambda: shop.insert(name)),
        lambda tx, name: close_around(lambda: insert(tx.db, name)),
        lambda tx, name: close_around(lambda: tx.publish(Stocked(name=name))),
    ]
    for misdeed in misdeeds:
        assert "without a successful commit" in shop.deliver(misdeed).text
    assert "reverse order" in shop.deliver(commit_out_of_order).text
    assert (committed(shop.bed), open_transactions(shop.bed)) == ((0, 0, 0), 0)


@pytest.mark.parametrize("kind", ["Psycopg", "AsyncPsycopg"])
def test_a_psycopg_pool_in_autocommit_joins_with_each_statement(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)
    pool: Any = AsyncConnectionPool if shop.database.is_async else ConnectionPool
    shop.service.database = type(shop.database)(pool(shop.bed.url, kwargs={"autocommit": True}, min_size=1, open=False))

    async def work(_: Any, name: str) -> None:
        db = await shop.take()
        await insert(db, name)
        with suppress(psycopg.IntegrityError):
            await insert(db, name)
        async with savepoint(db):
            await insert(db, "undone")
            raise psycopg.Rollback
        async with savepoint(db):
            await insert(db, "ink")
        await invoke(db.cursor().executemany, "insert into item (name) values (%s)", [["cup"], ["mug"]])
        await shop.give_back(db)

    async def leave_open(*_: Any) -> None:
        db = await shop.take()
        await (blocks := savepoint(db)).__aenter__()
        left.append(blocks)

    left: list[Any] = []
    assert "has left a joined transaction open" in shop.deliver(leave_open).text
    assert (shop.deliver(work).status, shop.names()) == (200, ["cup", "ink", "mug", "pen"])


def test_a_joined_connection_has_pipelines_and_copy(start_reused_bed: StartBed) -> None:
    shop = Shop(start_reused_bed, "Psycopg", join_pool=True)

    async def work(*_: Any) -> None:
        async with shop.own() as db:
            with db.cursor().copy("copy item (name) from stdin") as copy:
                copy.write_row(["copied"])
            with db.pipeline():
                for row, end in [("committed", db.commit), ("rolled back", db.rollback)]:
                    await insert(db, row)
                    end()

    assert (shop.deliver(work).status, shop.names()) == (200, ["committed", "copied"])


@pytest.mark.parametrize("kind", ["AsyncPsycopg", "AsyncSQLAlchemy"])
def test_background_work_is_neither_lost_nor_cut_in_two(start_reused_bed: StartBed, kind: str) -> None:
    shop, tasks = Shop(start_reused_bed, kind, join_pool=True), []
    has_answered = asyncio.Event()

    async def straddle(has_begun: asyncio.Event) -> None:
        async with shop.own() as db:
            await insert(db, "first")
            has_begun.set()
            await insert(db, "second")
        await has_answered.wait()
        await shop.insert("later")

    async def start(*_: Any) -> None:
        has_begun = asyncio.Event()
        tasks.append(asyncio.create_task(straddle(has_begun)))
        await has_begun.wait()

    assert (shop.deliver(start).status, shop.names()) == (200, ["first", "second"])
    shop.bed._wait(invoke(has_answered.set))
    until(tasks[0].done)
    assert (tasks[0].exception(), shop.names()) == (None, ["first", "later", "second"])


@on_engines
def test_after_commit_waits_for_the_real_commit(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind, join_pool=True)
    mails: list[tuple[str, bool]] = []

    def mail(session: Session) -> None:
        mails.extend((item.name, item.name in shop.names()) for item in session.info.pop("new", []))

    async def add(db: Any, name: str) -> None:
        session = getattr(db, "sync_session", db)
        if not event.contains(session, "after_commit", mail):
            event.listen(session, "after_commit", mail)
            session.expire_on_commit = True
        db.add(item := Item(name=name))
        db.info.setdefault("new", []).append(item)
        await invoke(db.flush)

    async def work(tx: Any, name: str) -> None:
        async with shop.own() as db, savepoint(db):
            await add(db, name)
        with suppress(LookupError):
            async with savepoint(tx.db):
                async with shop.own() as db:
                    await add(db, "undone")
                raise LookupError
        db = await shop.take()
        for row, end in [("ink", db.commit), ("rolled back", db.rollback), ("pad", db.commit)]:
            await add(db, row)
            await invoke(end)
        await shop.give_back(db)
        async with savepoint(tx.db):
            await add(tx.db, "own")

    async def fail(tx: Any, name: str) -> None:
        await work(tx, name)
        raise ValueError("the stock is closed")

    assert ("the stock is closed" in shop.deliver(fail).text, mails) == (True, [])
    assert shop.deliver(work).status == 200
    assert mails == [("own", True), ("pen", True), ("ink", True), ("pad", True)]


@on_engines
def test_what_a_session_has_not_flushed_is_never_dropped(start_reused_bed: StartBed, kind: str) -> None:
    async def leave_open(_: Any, name: str) -> None:
        shop.database.sessions().add(Item(name=name))

    async def leave_nested(tx: Any, name: str) -> None:
        for row in ("outer", "inner"):
            await insert(session := shop.database.sessions(), row)
            session.add(Item(name=f"{row} unflushed"))
        await leave_open(tx, name)

    async def ask_for_more(*_: Any) -> None:
        engine = shop.database.sessions.kw["bind"].execution_options(isolation_level="SERIALIZABLE")
        await execute(shop.database.sessions(bind=engine), "select 1")

    shop = Shop(start_reused_bed, kind)
    assert is_refused(shop.deliver(leave_open))
    shop = Shop(start_reused_bed, kind, join_pool=True)
    assert "whose level is lower" in shop.deliver(ask_for_more).text
    assert (shop.deliver(leave_nested).status, committed(shop.bed)) == (200, (1, 5, 1))


def test_a_scoped_session_starts_afresh_and_an_earlier_connection_is_refused(start_reused_bed: StartBed) -> None:
    shop = Shop(start_reused_bed, "SQLAlchemy", join_pool=True)
    session = scoped_session(shop.database.sessions, scopefunc=lambda: "one for all")

    async def add(_: Any, name: str) -> None:
        session.add(Item(name=name))
        assert name != "ink", "no ink"

    assert [shop.deliver(add, name).status for name in ("ink", "pad")] == [500, 200]
    session.execute(text("select 1"))
    assert is_refused(shop.deliver(add))
    session.remove()
    assert shop.names() == ["pad"]


@pytest.mark.parametrize("kind", ["Psycopg", "SQLAlchemy", "Django"])
def test_another_engine_of_the_same_database_is_refused(start_reused_bed: StartBed, kind: str) -> None:
    shop = Shop(start_reused_bed, kind)
    url = engine_url(shop.bed.url)
    sessions, elsewhere = (sessionmaker(create_engine(where, poolclass=NullPool)) for where in (url, "sqlite://"))

    async def leave_open(_: Any, name: str) -> None:
        sessions().add(Item(name=name))

    async def read(_: Any, name: str) -> None:
        with sessions() as session:
            session.get(Item, name)

    async def keep_out(_: Any, name: str) -> None:
        with elsewhere() as other:
            other.execute(text("create table note (what text)"))
        with outside_transaction(), sessions.begin() as session:
            session.add(Item(name=name))

    assert is_refused(shop.deliver(leave_open))
    assert is_refused(shop.deliver(read))
    assert (shop.deliver(keep_out).status, committed(shop.bed)) == (200, (1, 1, 1))


def test_django_has_the_handlers_transaction_only_in_its_thread(start_reused_bed: StartBed) -> None:
    shop, seen = Shop(start_reused_bed, "Django"), []

    async def elsewhere(name: str) -> None:
        try:
            await shop.insert(name)
        finally:
            django_connection.close()

    async def work(_: Any, name: str) -> None:
        with django_transaction.atomic():
            await shop.insert(name)
            django_transaction.on_commit(lambda: seen.append(shop.names()))
        assert name != "ink", "no ink"

    assert "another thread" in shop.deliver(lambda _, name: shop.together(elsewhere(name))).text
    assert [shop.deliver(work, name).status for name in ("ink", "pad")] == [500, 200]
    assert seen == [["pad"]]


def test_join_pool_covers_steps_operations_and_the_results_of_calls(start_bed: StartBed) -> None:
    service = Service("shop", database := Psycopg())

    def add(name: str) -> None:
        with database.pool.connection() as db:
            db.execute("insert into item (name) values (%s)", [name])

    def record(tx: Tx[Any], event: Ordered, result: str) -> None:
        add(result)

    @service.call(record=record, join_pool=True)
    def ask(call: Call, event: Ordered) -> str:
        return "call"

    @service.saga
    class Order(Saga):
        @step(join_pool=True)
        def ordered(self, tx: Tx[Any], event: Ordered) -> None:
            add("step")

    @service.operation("POST /orders", join_pool=True)
    def order(tx: Tx[Any, Ordered]) -> None:
        add("operation")

    bed = start_bed(service)
    bed.deliver(Ordered(name="pen"))
    assert post(service, "/orders", {}, bed).status == 204
    assert bed.sql("select name from item order by name") == [("call",), ("operation",), ("step",)]


def test_join_pool_is_never_batched_and_needs_a_transaction() -> None:
    service = Service("shop", Psycopg())

    def stock(tx: Tx[Any], event: Ordered) -> None: ...

    def ask(call: Call, event: Ordered) -> None: ...

    class Pure(Saga):
        @step(join_pool=True)
        def ordered(self, effects: Effects, event: Ordered) -> None: ...

    service.subscriber(join_pool=True)(stock)
    assert service.describe()["subscribers"][0]["batch"] == 1
    declarations: list[Callable[[], object]] = [
        lambda: service.subscriber("other", batch=2, join_pool=True)(stock),
        lambda: service.call(join_pool=True)(ask),
        lambda: service.saga(Pure),
    ]
    for declare in declarations:
        with pytest.raises(DeclarationError, match="join_pool"):
            declare()


@pytest.fixture
def flask(start_reused_bed: StartBed) -> Iterator[tuple[Bed, Flask, Extension, Service[Any]]]:
    bed = start_reused_bed(Service("shop", Psycopg()))
    app = Flask(__name__)
    app.config["SQLALCHEMY_DATABASE_URI"] = engine_url(bed.url)
    db = Extension(app)
    with app.app_context():
        engine = db.engine
    yield bed, app, db, Service("shop", SQLAlchemy(engine))
    engine.dispose()


def test_the_session_of_flask_sqlalchemy_is_the_handlers_also_after_a_login(flask: Any) -> None:
    bed, app, db, service = flask
    attempts = []

    def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
        db.session.add(Item(name=g.setdefault("name", event.name)))
        if event.name == "ink":
            db.session.commit()
            attempts.append(event.name)
            assert len(attempts) > 1, "the first attempt fails"
        tx.publish(Stocked(name=event.name))

    def log_in() -> None:
        g.item = db.session.scalar(select(Item).filter_by(name="pen"))

    def count(tx: Tx[Any, Stocked]) -> None:
        g.item.count += 1
        tx.publish(Stocked(name="pen"))

    service.subscriber()(stock)
    service.operation("POST /counts", context=lambda _: {"item": g.item.name})(count)
    app.before_request(log_in)
    mount(app, service)
    client, ink = app.test_client(), delivery(bed, "stock", "ink")
    events = [delivery(bed, "stock", "pen"), ink, ink]
    assert [client.post(ROUTE, json=event).status_code for event in events] == [200, 500, 200]
    assert client.post("/counts", json={}).status_code < 300
    batch = client.post(ROUTE, json=[delivery(bed, "stock", name) for name in ("cup", "mug")])
    assert len(batch.get_json()["handler_ms"]) == 2
    assert bed.sql("select name, count from item order by name") == [("cup", 0), ("ink", 0), ("mug", 0), ("pen", 1)]
    assert (committed(bed), open_transactions(bed)) == ((4, 4, 5), 0)


@pytest.mark.filterwarnings("error")
def test_the_session_of_flask_sqlalchemy_ends_with_the_handler(flask: Any) -> None:
    bed, app, db, service = flask
    mails: list[tuple[str, bool]] = []

    def mail(session: Session) -> None:
        stored = [name for (name,) in bed.sql("select name from item")]
        mails.extend((name, name in stored) for name in session.info.pop("mails", []))

    def add(name: str) -> None:
        db.session.info.setdefault("mails", []).append(name)
        db.session.add(Item(name=name))

    def stock(tx: Tx[Any], event: Ordered) -> None:
        with db.session.begin():
            add(event.name)
        db.session.commit()
        with outside_transaction():
            add(f"audit of {event.name}")
            db.session.commit()
        if event.name == "rolled back":
            db.session.rollback()
        if event.name == "engine":
            db.engine.connect()
        assert event.name != "failed"

    event.listen(db.session, "after_commit", mail)
    service.subscriber()(stock)
    service.subscriber("joined", join_pool=True)(stock)
    mount(app, service)
    client = app.test_client()
    answers = [client.post(ROUTE, json=delivery(bed, "stock", name)) for name in ("failed", "rolled back", "engine")]
    assert [answer.status_code for answer in answers] == [500] * 3
    assert "`join_pool=True`" in answers[2].text
    assert client.post(ROUTE, json=delivery(bed, "stock", "pen")).status_code == 200
    assert client.post("/mesh/subscribers/joined", json=delivery(bed, "joined", "rolled")).status_code == 200
    audits = [f"audit of {name}" for name in ("failed", "rolled back", "engine", "pen")]
    assert mails == [(name, True) for name in [*audits, "pen", "audit of rolled", "rolled"]]
    assert (committed(bed), open_transactions(bed)) == ((2, 7, 0), 0)
