"""Deliveries, steps and requests share transactions, and each handler runs as if it had its own."""

import asyncio
import logging
import socket
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, ClassVar
from uuid import uuid4

import psycopg
import pytest
from django.db import connection, models
from django.test import Client, override_settings
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from adapters import ADAPTERS, execute, savepoint, styled
from sagamesh import Call, Database, DeclarationError, Effects, Problem, Reject, Saga, Service, Tx, _queue, step
from sagamesh._batcher import Batcher
from sagamesh._database import invoke, run
from sagamesh._failures import Fault, blame
from sagamesh._sharing import Sharing
from sagamesh._tx import transaction
from sagamesh.asgi import application
from sagamesh.django import Django, urls
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy, engine_url
from sagamesh.testing import Bed, StartBed
from shop import Answer, Ordered, Stocked, cloud_event, committed, delivery, post, send

user: ContextVar[str] = ContextVar("user", default="nobody")


class Own(Database[psycopg.Connection[Any]]):
    """An application's adapter."""

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[psycopg.Connection[Any]]:
        with psycopg.connect(self.url) as db:
            yield db

    async def select(self, db: psycopg.Connection[Any], function: str, *arguments: str) -> str:
        statement = f"select mesh.{function}({', '.join(['%s'] * len(arguments))})"
        return str(db.execute(statement, arguments).fetchall()[0][0])

    def redirect(self, url: str) -> Callable[[], None]:
        self.url = url
        return lambda: None

    async def close(self) -> None:
        pass


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"

    name: Mapped[str] = mapped_column(primary_key=True)
    count: Mapped[int] = mapped_column(default=0)


async def insert(tx: Any, name: str) -> None:
    await execute(tx.db, f"insert into item (name) values ('{name}')")


class Shop:
    """A service with batches, whose handlers call `act(tx, name)` and then publish."""

    def __init__(self, database: Database[Any], start_bed: StartBed) -> None:
        self.service = service = Service("shop", database)
        self.act: Callable[[Any, str], Any] = insert
        self.runs: list[str] = []

        async def handle(tx: Any, name: str) -> None:
            self.runs.append(name)
            await self.act(tx, name)
            tx.publish(Stocked(name=name))

        async def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
            await handle(tx, event.name)

        async def order(tx: Tx[Any, Stocked], name: str) -> list[str]:
            await handle(tx, name)
            return [name, user.get(), tx.context["tenant"]]

        async def counted(state: Any, tx: Tx[Any, Stocked], event: Ordered) -> None:
            state.count += 1
            await handle(tx, f"{event.name}-{state.count}")

        class Steps:
            ordered = step("count")(styled(service, counted))

        class Tally(Saga, Steps):
            count: int = 0

        service.saga(Tally)
        service.subscriber()(styled(service, stock))
        operation = partial(service.operation, context=lambda _: {"tenant": f"of-{user.get()}"})
        operation("POST /items/{name}", batch=128)(styled(service, order))
        operation("POST /alone/{name}", name="alone")(styled(service, order))
        self.importer = service.publisher("import", Stocked)
        self.bed: Bed = start_bed(service)

    def deliver(self, *names: str, **ticket: Any) -> Answer:
        event = delivery(self.bed, "stock", names[0], **ticket)
        events = [event, *(delivery(self.bed, "stock", it, **ticket) for it in names[1:])]
        return post(self.service, "/mesh/subscribers/stock", events, self.bed)

    async def request(self, name: str, key: str | None = None, route: str = "items") -> Answer:
        user.set(name)
        return await send(
            application(self.service), f"POST /{route}/{name}", b"", {"idempotency-key": key} if key else {}
        )

    def together(self, *requests: Any) -> list[Any]:
        async def gather() -> list[Any]:
            return await asyncio.gather(*requests)

        return self.bed._wait(gather())

    def forget_why_alone(self) -> None:
        handler: Any = self.service._emitters["stock"]
        handler.alone.why = None

    def transactions(self) -> int:
        return len(self.bed.sql("select distinct xmin::text from item"))


@pytest.fixture(params=ADAPTERS)
def shop(start_reused_bed: StartBed, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Shop:
    monkeypatch.setenv("TESTKIT_PATIENT", "1")
    return Shop(request.param(), start_reused_bed)


@pytest.fixture
def in_threes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Requests wait until there are three, whatever the machine's speed."""
    monkeypatch.setattr(Sharing, "start", lambda _, ready, now: 3 if ready >= 3 else 0)


@pytest.fixture
def calls(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The functions that the library has called."""
    called, select = list[str](), shop.service.database.select

    async def noting(db: Any, function: str, *arguments: str) -> str:
        called.append(function)
        return await select(db, function, *arguments)

    monkeypatch.setattr(shop.service.database, "select", noting)
    return called


def on(*adapters: Any) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("shop", adapters, indirect=True)


@pytest.mark.usefixtures("in_threes")
def test_requests_share_a_transaction_and_each_keeps_its_own_reply_context_and_events(shop: Shop) -> None:
    names = ["ink", "pad", "pen"]
    answers = shop.together(*map(shop.request, names))
    assert [it.json for it in answers] == [[name, name, f"of-{name}"] for name in names]
    assert (shop.transactions(), sorted(shop.runs)) == (1, names)
    events = shop.bed.sql("select partition_key, outbox::text from mesh.outbox order by 1")
    assert [key for key, row in events if f"of-{key}" in row] == names


@on(Psycopg, AsyncPsycopg)
@pytest.mark.usefixtures("in_threes")
def test_a_key_counts_once_and_a_failure_is_only_its_own_request_s(shop: Shop) -> None:
    async def act(tx: Any, name: str) -> None:
        await insert(tx, name)
        if name == "bad":
            raise Problem.conflict("no")

    shop.act, key = act, str(uuid4())
    first = shop.together(shop.request("pen", key), shop.request("pen", key), shop.request("ink"))
    assert sorted(it.headers.get("idempotency-replayed", "") for it in first) == ["", "", "true"]
    again, bad, good = shop.together(shop.request("pen", key), shop.request("bad"), shop.request("pad"))
    assert (again.json, again.headers["idempotency-replayed"]) == (first[0].json, "true")
    assert (bad.status, good.status, shop.runs.count("pen"), committed(shop.bed)) == (409, 200, 1, (0, 3, 3))


@on(Own)
@pytest.mark.usefixtures("in_threes")
def test_work_on_an_application_s_own_adapter_runs_alone_and_the_log_says_so_once(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    why = "the application's own adapter makes its transactions"
    for _ in range(2):
        assert (shop.deliver("a", "b").json, shop.runs) == ({"handler_ms": [], "runs_alone": why}, [])
    assert [it.status for it in shop.together(*map(shop.request, "cde"))] == [200] * 3
    assert (shop.together(shop.request("waits-for-no-other"))[0].status, shop.transactions()) == (200, 4)
    lines = [f"{name} runs alone from now on: {why}" for name in ("stock", "order")]
    assert caplog.record_tuples == [("sagamesh", logging.WARNING, line) for line in lines]


@on(Django)
def test_the_log_says_once_that_django_s_requests_run_alone(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    with override_settings(ROOT_URLCONF=tuple(urls(shop.service))):
        for route in ("items/a", "items/b", "alone/c"):
            assert Client().post(f"/{route}", b"", "application/json", headers={"host": "127.0.0.1"}).status_code == 200
    assert [it.partition(":")[0] for it in caplog.messages] == ["order runs alone from now on"]


@on(Psycopg)
@pytest.mark.usefixtures("in_threes")
def test_after_a_commit_of_unknown_outcome_no_handler_runs_again(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    @asynccontextmanager
    async def losing_the_answer(database: Database[Any], seconds: float | None) -> AsyncIterator[Any]:
        async with transaction(database, seconds) as db:
            yield db
        error = psycopg.OperationalError("the connection is lost")
        blame(error, Fault.OUTAGE)
        raise error

    monkeypatch.setattr("sagamesh._batch.transaction", losing_the_answer)
    keyed, *others = shop.together(shop.request("pen", str(uuid4())), shop.request("ink"), shop.request("pad"))
    assert (keyed.status, keyed.headers["idempotency-replayed"]) == (200, "true")
    assert [(it.status, "may have been done" in it.text) for it in others] == [(503, True)] * 2
    assert sorted(shop.runs) == ["ink", "pad", "pen"]


@on(AsyncPsycopg)
@pytest.mark.usefixtures("in_threes")
def test_a_client_that_leaves_does_not_end_its_batch(shop: Shop) -> None:
    async def act(tx: Any, name: str) -> None:
        tasks["pen"].cancel()
        await insert(tx, name)

    async def request(name: str) -> int:
        tasks[name] = asyncio.create_task(shop.request(name))
        await asyncio.wait([tasks[name]])
        return 0 if tasks[name].cancelled() else tasks[name].result().status

    shop.act, tasks = act, dict[str, asyncio.Task[Answer]]()
    assert (shop.together(*map(request, ["pen", "ink", "pad"])), shop.transactions()) == ([0, 200, 200], 1)


@on(AsyncPsycopg)
def test_a_burst_is_gathered_only_if_its_operation_asks(shop: Shop, calls: list[str]) -> None:
    assert (shop.together(shop.request("lone"))[0].status, calls) == (200, ["claim_request", "apply"])
    shop.together(*(shop.request(f"alone-{n}", route="alone") for n in range(3)))
    assert shop.transactions() == 4
    shop.service._batchers.clear()
    assert {it.status for it in shop.together(*(shop.request(f"burst-{n}") for n in range(16)))} == {200}
    assert "claim_requests" in calls


def test_a_handler_that_is_not_plain_is_stopped_before_its_statement_and_stays_alone(
    shop: Shop, calls: list[str]
) -> None:
    async def write_in_savepoint(tx: Any, name: str) -> None:
        async with savepoint(tx.db):
            await insert(tx, name)

    async def lock_for_the_session(tx: Any, name: str) -> None:
        with suppress(Exception):
            await execute(tx.db, "select pg_advisory_lock(117)")

    shop.act = write_in_savepoint
    assert (len(shop.deliver(*"abc").json["handler_ms"]), shop.transactions()) == (3, 1)
    assert calls == ["claim_all", "begin_batch", "apply_batch"]

    shop.act = lock_for_the_session
    refused = {"handler_ms": [], "runs_alone": "it has a statement that uses the state of the server"}
    assert (shop.deliver("d", "e").json, committed(shop.bed)) == (refused, (3, 3, 3))
    assert shop.bed.sql("select from pg_locks where locktype = 'advisory' and objid = 117") == []

    shop.act = insert
    assert (shop.deliver("f", "g").json, shop.deliver("f").status, shop.runs) == (refused, 200, list("abcdf"))


def test_a_failure_ends_only_its_own_batch(shop: Shop) -> None:
    async def add(tx: Any, name: str) -> None:
        if not hasattr(tx.db, "flush"):
            return await insert(tx, name)
        tx.db.add(Item(name=name))
        await invoke(tx.db.flush)

    async def add_in_savepoint(tx: Any, name: str) -> None:
        async with savepoint(tx.db):
            await add(tx, name)

    async def roll_back_first(tx: Any, name: str) -> None:
        await invoke((await driver_of(tx.db)).rollback)
        await add(tx, name)

    shop.bed.sql("insert into item values ('taken')")
    for shop.act in (add, add_in_savepoint):
        assert shop.deliver("a", "taken").json == {"handler_ms": []}
    # A driver may refuse the rollback before it sends anything, and each handler then leaves the batch.
    shop.act = roll_back_first
    assert not any(shop.deliver("a", "b").json["handler_ms"])
    shop.act = add
    assert (len(shop.deliver("a", "b").json["handler_ms"]), committed(shop.bed)) == (2, (2, 3, 2))


@pytest.mark.usefixtures("in_threes")
def test_a_handler_that_fails_before_its_first_statement_leaves_its_batch(shop: Shop) -> None:
    async def act(tx: Any, name: str) -> None:
        if name not in errors:
            return await insert(tx, name)
        tx.publish(Stocked(name=name))
        if hasattr(tx.db, "flush"):
            tx.db.add(Item(name=name))
        if name == "unsaved" and hasattr(tx.db, "vendor"):
            Shelf(pk="no number").save()
        raise errors[name]

    shop.act, errors = act, {"bad": Reject("no"), "unsaved": ValueError("no"), "refused": Problem.conflict("no")}
    failures = shop.deliver("a", "bad", "unsaved", "b").json["failures"]
    assert [(it["index"], it["status"]) for it in failures] == [(1, 422), (2, 500)]
    assert (failures[0]["body"], "mesh-stack" in failures[1]["headers"], committed(shop.bed)) == ("no", True, (2, 2, 2))

    keys = shop.bed.sql("select from mesh.idempotency")
    answers = shop.together(shop.request("c"), shop.request("refused", str(uuid4())), shop.request("d"))
    assert ([it.status for it in answers], shop.transactions()) == ([200, 409, 200], 2)
    assert (sorted(shop.runs), committed(shop.bed)) == (["a", "b", "bad", "c", "d", "refused", "unsaved"], (2, 4, 4))
    assert shop.bed.sql("select from mesh.idempotency") == keys


async def driver_of(db: Any) -> Any:
    if hasattr(db, "get_bind"):
        connection = await invoke(db.connection)
        return getattr(connection, "sync_connection", connection).connection.driver_connection
    return db.connection if hasattr(db, "vendor") else db


def test_a_setting_ends_the_batch_however_it_is_sent(shop: Shop) -> None:
    setting = "set local work_mem = '77MB'"

    async def act(tx: Any, name: str) -> None:
        driver = await driver_of(tx.db)
        cursor: Any = psycopg.AsyncCursor if shop.service.database.is_async else psycopg.Cursor
        ways = {
            "orm": lambda: execute(tx.db, setting),
            "driver": lambda: driver.execute(setting),
            "many": lambda: driver.cursor().executemany("select set_config('work_mem', %s, true)", [["77MB"]]),
            "cursor": lambda: cursor(driver).execute(setting),
            "libpq": lambda: driver.pgconn.exec_(setting.encode()),
        }
        await invoke(ways[name])

    shop.act = act
    for way in ("orm", "driver", "many", "cursor", "libpq"):
        shop.forget_why_alone()
        assert "runs_alone" in shop.deliver(way, "next").json, way
        assert shop.deliver(way).status == 200
    assert "next" not in shop.runs


@pytest.mark.parametrize("driver", ["psycopg2", "asyncpg"])
def test_the_other_drivers_of_sqlalchemy_share_only_plain_statements(start_reused_bed: StartBed, driver: str) -> None:
    adapter: Any = AsyncSQLAlchemy if driver == "asyncpg" else SQLAlchemy
    shop = Shop(adapter(), start_reused_bed)
    create: Any = create_async_engine if adapter.is_async else create_engine
    shop.service.database = adapter(create(engine_url(shop.bed.url).set(drivername=f"postgresql+{driver}")))

    async def add(tx: Any, name: str) -> None:
        async with savepoint(tx.db):
            tx.db.add(Item(name=name))

    shop.act = add
    assert len(shop.deliver("a", "b").json["handler_ms"]) == 2
    for shop.act in (lambda tx, _: execute(tx.db, "set local work_mem = 777"), lambda tx, _: driver_of(tx.db)):
        shop.forget_why_alone()
        assert "runs_alone" in shop.deliver("c", "d").json
    shop.act = add
    assert (shop.deliver("c").status, committed(shop.bed), shop.transactions()) == (200, (3, 3, 3), 2)


class Shelf(models.Model):
    name: "models.TextField[str, str]" = models.TextField(unique=True)
    changed_at: "models.DateTimeField[Any, Any]" = models.DateTimeField(auto_now=True)

    objects: ClassVar["models.Manager[Shelf]"]

    class Meta:
        app_label = "shop"


class Box(models.Model):
    shelf: "models.ForeignKey[Shelf, Shelf]" = models.ForeignKey(Shelf, models.CASCADE)
    contents = models.JSONField(default=dict)

    objects: ClassVar["models.Manager[Box]"]

    class Meta:
        app_label = "shop"


def test_ordinary_models_of_django_keep_their_batches(start_bed: StartBed) -> None:
    async def act(_: Any, name: str) -> None:
        shelf, _ = Shelf.objects.update_or_create(name="top")
        Box.objects.bulk_create([Box(shelf=shelf, contents={"name": name}), Box(shelf=shelf)])
        Box.objects.select_for_update().select_related("shelf").get(contents={}).delete()

    shop = Shop(Django(), start_bed)
    with connection.schema_editor() as editor:
        editor.create_model(Shelf)
        editor.create_model(Box)
    connection.close()
    shop.act = act
    assert len(shop.deliver(*"abc").json["handler_ms"]) == 3
    assert shop.bed.sql("select count(*), count(distinct xmin::text) from shop_box") == [(3, 1)]


@on(SQLAlchemy, AsyncSQLAlchemy)
def test_a_handler_finds_the_rows_of_the_one_before_and_none_of_its_objects(shop: Shop) -> None:
    kept, counts = [Item(name="pen")], []

    async def act(tx: Any, name: str) -> None:
        if name == "adds":
            tx.db.add(kept[0])
            return
        kept.append(await invoke(tx.db.get, Item, "pen"))
        counts.append(kept[-1].count)
        await invoke(tx.db.execute, text("update item set count = count + 1"))

    shop.act = act
    assert (shop.deliver("adds", "reads", "again").status, counts) == (200, [0, 1])


@on(Psycopg)
def test_members_for_which_no_time_is_left_are_not_claimed(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    assert (len(shop.deliver("a", "b", "c", batch=0).json["handler_ms"]), committed(shop.bed)) == (1, (1, 1, 1))
    monkeypatch.setattr(Sharing, "start", lambda _, ready, now: 3 if ready >= 3 else 0)
    monkeypatch.setattr("sagamesh._requests.limit", lambda _: 0)
    assert [it.status for it in shop.together(*(shop.request(name, str(uuid4())) for name in "def"))] == [200] * 3
    assert (shop.transactions(), sorted(shop.runs)) == (4, list("adef"))


@on(Psycopg, AsyncSQLAlchemy)
def test_steps_with_a_transaction_share_it(shop: Shop) -> None:
    def step_of(name: str) -> dict[str, Any]:
        saga = {"saga": "tally", "key": name, "subscribers": [], "keyed_by_field": []}
        return delivery(shop.bed, "count", name, step=saga)

    pen, ink, pen_again, pad = map(step_of, ["pen", "ink", "pen", "pad"])
    lists = [[pen, ink], [ink, pen_again, pad], [pen, ink]]
    times = [post(shop.service, "/mesh/subscribers/count", it, shop.bed).json["handler_ms"] for it in lists]
    assert [[bool(ms) for ms in it] for it in times] == [[True, True], [False, True, True], [False, False]]
    assert (shop.runs, shop.transactions()) == (["pen-1", "ink-1", "pen-2", "pad-1"], 2)
    states = shop.bed.sql("select key, state ->> 'count' from mesh.saga_state order by key")
    assert states == [("ink", "1"), ("pad", "1"), ("pen", "2")]


@pytest.fixture
def sidecar() -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as listener:
        listener.bind(("127.0.0.1", 0))
        listener.settimeout(120)
        yield listener


@on(SQLAlchemy, Django)
@pytest.mark.usefixtures("in_threes")
def test_the_sidecar_gets_a_hint_after_a_commit_with_events(shop: Shop, sidecar: socket.socket) -> None:
    async def publish() -> None:
        async with shop.service.database.transaction() as db:
            with shop.importer.within(db) as tx:
                tx.publish(Stocked(name="imported"))

    for port, peer in [(sidecar.getsockname()[1], "127.0.0.1"), (True, "::1"), (0, "::1"), (65536, "::1")]:
        assert post(shop.service, "/mesh/health/program", {"hint_port": port}, shop.bed, peer=peer).status == 204
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", 0))
        body, proxied = {"hint_port": other.getsockname()[1]}, {"x-forwarded-for": "127.0.0.1"}
        assert post(shop.service, "/mesh/health/program", body, shop.bed, headers=proxied).status == 401
    shop.together(shop.request("lone", route="alone"))
    assert len(sidecar.recv(8)) == 1
    shop.together(*map(shop.request, "abc"))
    assert len(sidecar.recv(8)) == 1
    shop.bed._wait(run(publish(), is_async=False))
    assert len(sidecar.recv(8)) == 1


def test_the_default_of_a_service_reaches_its_subscribers_and_steps_and_pure_steps_take_lists() -> None:
    service = Service("shop", Psycopg(), batch=64)
    unset = Service("shop", Psycopg())

    def stock(tx: Tx[Any], event: Ordered) -> None: ...
    def mail(call: Call, event: Ordered) -> None: ...

    @service.saga
    class Tally(Saga):
        count: int = 0

        @step()
        def ordered(self, effects: Effects, event: Ordered) -> None:
            self.count += user.get() == "nobody"
            user.set(event.name)

        @step(batch=1)
        def stocked(self, effects: Effects, event: Stocked) -> None: ...

    service.subscriber()(stock)
    service.subscriber("alone", batch=1)(stock)
    service.call()(mail)
    unset.subscriber()(stock)
    assert unset.describe()["subscribers"][0]["batch"] == 256
    described = service.describe()
    assert [it.get("batch") for it in described["subscribers"] + described["sagas"][0]["steps"]] == [
        64,
        1,
        None,
        64,
        None,
    ]
    wrongs: list[Any] = [0, 257, True, 2.0]
    for wrong in wrongs:
        with pytest.raises(DeclarationError, match="an integer from 1 to 256"):
            Service("shop", Psycopg(), batch=wrong)
        with pytest.raises(DeclarationError, match="an integer from 1 to 256"):
            service.subscriber("wrong", batch=wrong)(stock)

    body = {"event": cloud_event("pen"), "key": "pen", "version": 1, "seed": str(uuid4())}
    good, bad = ([body | {"state": {"count": it}} for it in counts] for counts in ([1, 5], [1, "many"]))
    assert [it["state"]["count"] for it in post(service, "/mesh/steps/tally-on-ordered", good).json] == [2, 6]
    assert post(service, "/mesh/steps/tally-on-ordered", bad).json == {"handler_ms": []}


def test_the_first_request_of_a_burst_waits_for_the_others_only_soon_after_a_large_batch(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = 0.0
    sizes = []

    async def share(members: Sequence[None]) -> list[float]:
        sizes.append(len(members))
        return [0.0001] * len(members)

    batcher = Batcher(_queue.RequestQueue(lambda: 4), 128, share)

    async def request() -> None:
        with batcher.joined(None, _queue.Client()) as waiting:
            await waiting.turn
            await asyncio.sleep(0)
            waiting.handler_seconds = [0.0001]

    async def bursts() -> None:
        nonlocal now
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now)
        for pause, length in [(0, 1), (0, 24), (0, 25), (0, 5), (1, 5)]:
            now += pause
            burst = asyncio.gather(*(request() for _ in range(length)))
            await asyncio.sleep(0)
            now += 0.012
            await burst

    asyncio.run(bursts())
    assert sizes == [23, 24, 5, 4]
