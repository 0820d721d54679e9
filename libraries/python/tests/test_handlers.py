"""On every adapter, a handler's use of its transaction ends with the handler, and its events follow its savepoints."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from functools import partial
from queue import SimpleQueue
from typing import Any
from uuid import uuid4

import pytest
from django.db import transaction
from sqlalchemy import event as events
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from adapters import ADAPTERS, execute, open_transactions, own_pool, savepoint, styled
from sagamesh import Call, Problem, Reject, Reply, Saga, Service, Tx, step
from sagamesh._database import drive, invoke, run
from sagamesh._savepoints import Savepoints
from sagamesh.django import Django
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy
from sagamesh.testing import Bed, StartBed
from shop import Answer, Expired, Ordered, Stocked, committed, delivery, post, until

ENDED = "has ended"


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"

    name: Mapped[str] = mapped_column(primary_key=True)


class Shop:
    """A service with each kind of handler that has a transaction. They all call `act(tx, name)`."""

    bed: Bed
    act: Callable[[Any, str], Any]

    def __init__(self, service: Service[Any]) -> None:
        self.service, self.importer, act = service, service.publisher("import", Stocked), self._act

        async def stock(tx: Tx[Any, Stocked | Expired], event: Ordered) -> None:
            await act(tx, event.name)

        async def clear(tx: Tx[Any]) -> None:
            await act(tx, "reset")

        async def outcome(tx: Tx[Any], key: str) -> str:
            await act(tx, "outcome")
            return key

        async def order(tx: Tx[Any, Ordered], name: str) -> Reply:
            await act(tx, name)
            return Reply.accepted(name).awaiting(name)

        async def order_again(tx: Tx[Any, Ordered], event: Ordered) -> None:
            await act(tx, "redo")

        async def note(tx: Tx[Any, Stocked], event: Ordered, price: int) -> None:
            await act(tx, f"record-{price}")

        async def quote(call: Call, event: Ordered) -> int:
            return 7

        async def counted(state: Any, tx: Tx[Any, Stocked], event: Ordered) -> None:
            state.count += 1
            await act(tx, "step")

        class Steps:
            ordered = step("count")(styled(service, counted))

        class Tally(Saga, Steps):
            count: int = 0

        self.tally = service.saga(Tally)
        service.subscriber(batch=4, reset=styled(service, clear))(styled(service, stock))
        operation = service.operation("POST /items/{name}", outcome=styled(service, outcome))(styled(service, order))
        service.redo(operation)(styled(service, order_again))
        service.call(record=styled(service, note))(quote)

    async def _act(self, tx: Any, name: str) -> None:
        await self.act(tx, name)

    def post(self, path: str, body: Any = b"", **headers: str) -> Answer:
        return post(self.service, path, body, self.bed, headers=headers)

    def deliver(self, *names: str, **ticket: Any) -> Answer:
        return self.post("/mesh/subscribers/stock", [delivery(self.bed, "stock", it, **ticket) for it in names])

    def published(self) -> list[str]:
        return [key for (key,) in self.bed.sql("select partition_key from mesh.outbox order by seq")]


@pytest.fixture(params=ADAPTERS)
def shop(start_reused_bed: StartBed, request: pytest.FixtureRequest) -> Iterator[Shop]:
    shop = Shop(Service("shop", request.param()))
    shop.bed = start_reused_bed(shop.service)
    with own_pool(shop.service, shop.bed.url):
        yield shop


async def ways_to_write(tx: Any) -> list[Callable[[], Any]]:
    """Through `db`, through its method, through a cursor, and through the effects."""
    insert, is_session = "insert into item (name) values ('late')", isinstance(tx.db, Session | AsyncSession)
    method = partial(tx.db.execute, text(insert)) if is_session else partial(tx.db.cursor().execute, insert)
    cancel, continue_flow = partial(tx.cancel_scheduled, Expired, "late"), partial(tx.continue_flow, "late")
    return [partial(execute, tx.db, insert), method, tx.db.commit, cancel, continue_flow]


async def assert_refused(ways: list[Callable[[], Any]]) -> None:
    for way in ways:
        with pytest.raises(RuntimeError, match=ENDED):
            await invoke(way)


def test_each_kind_of_handler_loses_its_transaction_when_it_ends(shop: Shop) -> None:
    kept: dict[str, list[Callable[[], Any]]] = {}

    async def act(tx: Any, name: str) -> None:
        # The earlier handlers had this connection, and in a batch this transaction.
        await assert_refused([way for ways in kept.values() for way in ways])
        kept[name] = await ways_to_write(tx)
        if name == "failing":
            raise Reject("no")

    shop.act, bed = act, shop.bed
    rebuild = {"subscribers": ["stock"], "run": 1, "stream_created": "2027-01-01Z", "first": 1, "last": 1}
    redo = {"root": str(uuid4()), "redo": {"events": [{"id": str(uuid4())}]}}
    statuses = [
        shop.deliver("pen", "ink").status,
        shop.deliver("failing").status,
        shop.post("/items/pad", prefer="wait=60").status,
        shop.post("/mesh/subscribers/count", step_of(bed, "pen")).status,
        shop.post("/mesh/results/quote", {"event": delivery(bed, "quote", "pen"), "result": 7}).status,
        shop.post("/mesh/redos/order", delivery(bed, "order", "pen", **redo)).status,
    ]
    bed.sql("insert into mesh.rebuild (subscriber, run, requested_by, reason) values ('stock', 1, 'test', 'test')")
    statuses.append(shop.post("/mesh/resets/stock", delivery(bed, "stock", "pen", reset=rebuild)).status)
    assert statuses == [200, 422, 200, 200, 200, 422, 200], "the redo does not publish what its ticket expects"
    assert list(kept) == ["pen", "ink", "failing", "pad", "outcome", "step", "record-7", "redo", "reset"]
    bed._wait(assert_refused([way for ways in kept.values() for way in ways]))
    assert (bed.sql("select name from item"), open_transactions(bed)) == ([], 0)


def step_of(bed: Bed, name: str) -> dict[str, Any]:
    return delivery(bed, "count", name, step={"saga": "tally", "key": name, "subscribers": [], "keyed_by_field": []})


def test_a_branch_that_outlives_its_handler_writes_nothing(shop: Shop) -> None:
    branches: list[Any] = []

    async def write(db: Any, has_begun: Callable[[], Any], *, in_savepoint: bool) -> None:
        if in_savepoint:
            async with savepoint(db):
                return await write(db, has_begun, in_savepoint=False)
        while True:
            await execute(db, f"insert into item (name) select '{uuid4()}' from pg_sleep(0.01)")
            has_begun()

    async def fail(has_begun: asyncio.Event) -> None:
        await has_begun.wait()
        raise Reject("no")

    async def act(tx: Any, name: str) -> None:
        if shop.service.database.is_async:
            has_begun = asyncio.Event()
            branches.append(asyncio.ensure_future(write(tx.db, has_begun.set, in_savepoint=name == "nested")))
            await asyncio.gather(branches[-1], fail(has_begun))
        # Django lets only the handler's own thread open a cursor.
        if isinstance(shop.service.database, Django):
            tx.db.inc_thread_sharing()
        begun = SimpleQueue[None]()
        branches.append(threads.submit(drive, write(tx.db, partial(begun.put, None), in_savepoint=False)))
        begun.get()
        raise Reject("no")

    async def end_of(branch: Any) -> None:
        await asyncio.wrap_future(branch)

    shop.act = act
    with ThreadPoolExecutor() as threads:
        for name in ("plain", "nested"):
            assert shop.deliver(name).status == 422
            with pytest.raises(Exception, match=f"{ENDED}|closed"):
                shop.bed._wait(end_of(branches[-1]))
    shop.act = lambda tx, name: execute(tx.db, "select")
    assert (shop.deliver("fine").status, committed(shop.bed), open_transactions(shop.bed)) == (200, (1, 0, 0), 0)


async def use_savepoints(tx: Any, name: str) -> None:
    def publish(place: str) -> None:
        tx.publish(Stocked(name=f"{name}-{place}"))

    publish("before")
    async with savepoint(tx.db):
        publish("released")
    with suppress(KeyError):
        async with savepoint(tx.db):
            publish("without-a-statement")
            async with savepoint(tx.db):
                tx.schedule(Stocked(name="scheduled"), timedelta(days=1))
                tx.cancel_scheduled(Expired, "pen")
            raise KeyError
    await execute(tx.db, "savepoint A")
    publish("in-sql")
    with suppress(Exception):
        await execute(tx.db, "select 1 / 0")
    await execute(tx.db, "rollback to a")
    publish("after")


def test_the_effects_of_a_savepoint_are_dropped_with_its_rows(shop: Shop) -> None:
    async def schedule(tx: Any, name: str) -> None:
        tx.schedule(Expired(name=name), timedelta(days=1))

    async def as_the_application() -> None:
        async with shop.service.database.transaction() as db:
            block = shop.importer.within(db)
            async with block._inner as tx:
                await use_savepoints(tx, "own")
            await execute(tx.db, "insert into item (name) values ('still usable')")

    shop.act = schedule
    assert shop.deliver("pen").status == 200
    shop.act = use_savepoints
    assert "savepoint" in shop.deliver("pen", "ink").json["runs_alone"]
    assert [shop.deliver(name).status for name in ("pen", "ink")] == [200, 200]
    shop.bed._wait(run(as_the_application(), is_async=shop.service.database.is_async))
    places = ("before", "released", "after")
    assert shop.published() == [f"{name}-{place}" for name in ("pen", "ink", "own") for place in places]
    assert shop.bed.sql("select partition_key from mesh.scheduled") == [("pen",)]
    assert shop.bed.sql("select name from item") == [("still usable",)]


@pytest.mark.parametrize(
    ("script", "kept"),
    [
        (["savepoint a", 1, "savepoint a", 2, "release a", 3, "ROLLBACK WORK TO SAVEPOINT A", 4], [4]),
        (["savepoint a", 1, "savepoint a", 2, "rollback to a", 3, "rollback to a"], [1]),
        (['savepoint "A;"', 1, "savepoint a", 2, '/* a /* b */ c */ rollback -- d\n to "A;" ;'], []),
        (["savepoint a", 1, "select '; rollback to a', $x$; rollback to a;$x$, E'\\'; rollback to a'"], [1]),
        ([1, "select 1; savepoint a; select 2", 2, "select 3; rollback to a; release a"], [1]),
        (["savepoint a", 1, "!release a", "rollback to a"], []),
        (["savepoint a", 1, "!release a; savepoint a; select 1 / 0; release a", 2, "rollback to a"], [1]),
        ([1, "!select 1; savepoint a; select 1 / 0", 2, "rollback to a"], [1]),
    ],
)
def test_savepoints_in_sql_are_read_as_postgresql_does(script: list[int | str], kept: list[int]) -> None:
    """A number is an effect, and a statement with `!` fails."""
    effects: list[int] = []
    savepoints = Savepoints(effects)
    for line in script:
        if isinstance(line, int):
            effects.append(line)
            continue
        savepoints.sending(line.removeprefix("!"))
        if not line.startswith("!"):
            savepoints.succeeded(line)
    assert effects == kept


def test_a_handler_reads_a_saga_on_the_only_connection(shop: Shop) -> None:
    service, counts = shop.service, []

    async def act(tx: Any, name: str) -> None:
        if name != "step":
            await execute(tx.db, "update mesh.saga_state set state = json_build_object('count', 5)")
            state = await invoke(
                service.aread_saga if service.database.is_async else service.read_saga, shop.tally, "pen"
            )
            counts.append(state.count)

    shop.act = act
    assert shop.post("/mesh/subscribers/count", step_of(shop.bed, "pen")).status == 200
    assert shop.bed._wait(service.aread_saga(shop.tally, "pen")) == shop.tally(count=1)
    assert (shop.deliver("pen").status, counts) == (200, [5])


@pytest.mark.parametrize("shop", [SQLAlchemy, AsyncSQLAlchemy], indirect=True)
def test_commit_listeners_run_once_and_around_the_real_commit(shop: Shop) -> None:
    database: Any = shop.service.database
    seen: list[tuple[str, int]] = []

    class Audited(Session):
        pass

    @events.listens_for(Audited, "before_commit")
    def before(session: Session) -> None:
        seen.append(("before", committed(shop.bed)[1]))
        session.add(Item(name=str(uuid4())))
        if session.info["name"] == "swallowed":
            session.flush()
            with suppress(Exception):
                session.execute(text("select 1 / 0"))

    @events.listens_for(Audited, "after_commit")
    def after(session: Session) -> None:
        seen.append(("after", committed(shop.bed)[1]))

    async def act(tx: Any, name: str) -> None:
        tx.db.info["name"] = name
        tx.db.add(Item(name=name))
        if name != "returns":
            await invoke(tx.db.commit)
            await invoke(tx.db.close)
        if name == "failing":
            raise Reject("no")

    shop.act = act
    if database.is_async:
        database.sessions.configure(sync_session_class=Audited)
    else:
        database.sessions.class_ = Audited
    assert [shop.deliver("failing").status, shop.deliver("rehearsed", rehearsal=None).status, seen] == [422, 200, []]
    assert [shop.deliver("returns").status, shop.deliver("commits").status] == [200, 200]
    assert seen == [("before", 0), ("after", 2), ("before", 2), ("after", 4)]
    assert (shop.post("/items/swallowed").status, seen[4:], committed(shop.bed)[1]) == (500, [("before", 4)], 4)


def raising(code: str) -> str:
    return f"do $$ begin raise using errcode = '{code}'; end $$"


def test_an_operation_runs_again_after_a_lost_race_as_in_rust(shop: Shop) -> None:
    runs: list[str] = []

    async def act(tx: Any, name: str) -> None:
        runs.append(name)
        code, _, how = name.partition("-")
        try:
            if how != "twice" or runs.count(name) <= 2:
                await execute(tx.db, raising(code))
        except Exception as error:
            if how == "caught":
                raise Problem.bad_request("mine") from error
            raise

    shop.act = act
    expected = {"23505": (409, 3), "40001": (503, 3), "40P01": (503, 3), "55P03": (503, 1), "57014": (503, 1)}
    expected |= {"23505-twice": (202, 3), "23505-caught": (400, 1), "23503": (500, 1)}
    assert {name: (shop.post(f"/items/{name}").status, runs.count(name)) for name in expected} == expected


@pytest.mark.parametrize("shop", [SQLAlchemy, Django], indirect=True)
def test_an_operation_does_not_run_again_after_its_commit(shop: Shop) -> None:
    def collide(*_: Any) -> None:
        shop.bed.sql("insert into item select * from item")

    async def act(tx: Any, name: str) -> None:
        await execute(tx.db, f"insert into item (name) values ('{uuid4()}')")
        if isinstance(tx.db, Session):
            events.listen(tx.db, "after_commit", collide)
        else:
            transaction.on_commit(collide)

    shop.act = act
    assert (shop.post("/items/pen").status, committed(shop.bed)[1]) == (500, 1)


def test_only_a_fault_of_the_own_database_is_an_outage(shop: Shop) -> None:
    async def act(tx: Any, name: str) -> None:
        where, _, code = name.partition("-")
        if where == "other":
            shop.bed.sql(raising(code) if code else "select pg_terminate_backend(pg_backend_pid())")
        elif where == "values":
            statement, values = f"select {','.join(['%s'] * 66_000)}", (1,) * 66_000
            if isinstance(tx.db, Session | AsyncSession):
                await invoke((await invoke(tx.db.connection)).exec_driver_sql, statement, values)
            else:
                await invoke(tx.db.cursor().execute, statement, values)
        elif where == "unwritable":
            await execute(tx.db, "set transaction read only")
            await execute(tx.db, "delete from item")
        else:
            async with savepoint(tx.db):
                await execute(tx.db, raising(code))

    shop.act = act
    assert shop.post("/mesh/health/program", {}).status == 204
    expected = {"other": 500, "other-53100": 500, "other-25006": 500, "values": 500, "unwritable": 500}
    expected |= {"own-08P01": 500, "own-08006": 500, "own-53400": 500, "own-53100": 503}
    assert {name: shop.deliver(name).status for name in expected} == expected


def test_a_transaction_that_outlives_its_timeout_gives_its_connection_back(shop: Shop) -> None:
    has_begun, may_end = threading.Event(), threading.Event()

    async def act(tx: Any, name: str) -> None:
        await execute(tx.db, "insert into item (name) values ('contested')")
        if name == "stuck":
            has_begun.set()
            await invoke(asyncio.Event().wait if shop.service.database.is_async else may_end.wait)
        elif name == "slow":
            await execute(tx.db, "select pg_sleep(3600)")

    shop.act = act
    slow = shop.deliver("slow", timeout_ms=1000)
    assert (slow.status, "took more than 1 s" in slow.text) == (500, True)
    with ThreadPoolExecutor() as threads:
        stuck = threads.submit(shop.deliver, "stuck", timeout_ms=2000)
        try:
            assert has_begun.wait(60)
            until(lambda: shop.deliver("next", timeout_ms=1000).status == 200)
        finally:
            may_end.set()
        assert stuck.result().status == 500
    assert committed(shop.bed) == (1, 1, 0)
