"""Handlers leave the same rows, events, replies, hook calls and attempts, whether they run alone or in batches."""

import asyncio
import logging
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from random import Random
from typing import Any
from uuid import uuid4

import pytest
from django.core.asgi import get_asgi_application
from django.db import connections
from django.db.backends.signals import connection_created
from django.test import override_settings
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import event, text
from sqlalchemy.orm import Session

import habits
from adapters import ADAPTERS, execute, styled
from habits import Habit, Run, actor
from sagamesh import Database, Service, Tx
from sagamesh._database import invoke
from sagamesh._handlers import Batchable
from sagamesh._sharing import Sharing
from sagamesh._watch import current_watch
from sagamesh.asgi import application
from sagamesh.django import Django, urls
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy
from sagamesh.testing import StartBed
from sagamesh.testing._deliveries import deliveries, with_ticket
from shop import Answer, Ordered, Stocked, send

MEMBERS = "abcd"


@dataclass
class Outcome:
    answers: list[Any]
    """A request's reply, or the status of the post that has decided a delivery's attempt."""
    rows: list[Any]
    events: list[Any]
    hook_calls: list[str]
    logged_errors: int
    transactions: int = field(compare=False)


class Trial:
    """A service whose handlers follow a script of habits, and a stand-in for its sidecar and its clients."""

    def __init__(self, database: Database[Any], start_bed: StartBed, caplog: pytest.LogCaptureFixture) -> None:
        self.service = Service("shop", database)
        self.script: dict[str, list[Habit]] = {name: [] for name in MEMBERS}
        self.hook_calls: list[str] = []
        self.has_ended = threading.Event()
        self._caplog = caplog

        async def order(tx: Tx[Any, Stocked], name: str) -> str:
            run = Run(tx, name, self.bed.url, self.hook_calls, self.has_ended, database.is_async)
            await run.note(await run.look_around())
            for habit in self.script[name]:
                await habit(run)
            return await run.look_around()

        async def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
            await order(tx, event.name)

        self.service.subscriber()(styled(self.service, stock))
        self.service.operation("POST /alone/{name}", name="alone")(styled(self.service, order))
        self.service.operation("POST /shared/{name}", name="shared", batch=128)(styled(self.service, order))
        self._stock: Any = self.service._emitters["stock"]
        self.bed = start_bed(self.service)
        self.bed.sql(habits.SCHEMA)

    def compare(self, *, shares: bool | None) -> Outcome:
        """Runs the script as deliveries and as requests. `shares` says whether a batch must commit, if known."""
        for work in (self._deliver, self._request):
            alone = self._outcome(work(in_batch=False))
            batched = self._outcome(work(in_batch=True))
            assert batched == alone, (work.__name__, self.script)
            assert shares in (None, batched.transactions == 1), (work.__name__, self.script)
        return batched

    def _outcome(self, work: Any) -> Outcome:
        for handler in self.service._emitters.values():
            assert isinstance(handler, Batchable)
            handler.alone.why = None
        self._caplog.clear()
        self.hook_calls.clear()
        self.bed.sql("delete from book; delete from author")
        answers = self.bed._wait(asyncio.wait_for(work, 120))
        [(rows, events, transactions)] = self.bed.sql("""
            with rows as (delete from note returning note::text),
                 events as (delete from mesh.outbox returning partition_key, xmin::text as xid)
            select array(table rows), array_agg(partition_key), count(distinct xid) from events""")
        errors = sum(it.levelno >= logging.ERROR for it in self._caplog.records)
        return Outcome(answers, sorted(rows), sorted(events), sorted(self.hook_calls), errors, transactions)

    async def _deliver(self, *, in_batch: bool) -> list[int]:
        app = get_asgi_application() if isinstance(self.service.database, Django) else application(self.service)
        # A middleware's value reaches each handler, in whichever thread that runs.
        habits.local.actor = "middleware"

        async def post(body: Any) -> Answer:
            return await asyncio.create_task(send(app, "POST /mesh/subscribers/stock", body))

        found = [deliveries([self._stock], Ordered(name=it), uuid4(), datetime.now(UTC), {})[0] for it in MEMBERS]
        events = [with_ticket(self.service, consumer, envelope) for consumer, _, envelope in found]
        done = len((await post(events)).json["handler_ms"]) if in_batch else 0
        return [200] * done + [(await post(it)).status for it in events[done:]]

    async def _request(self, *, in_batch: bool) -> list[Answer]:
        async def request(name: str) -> Answer:
            actor.set(name.upper())
            route = f"POST /{'shared' if in_batch else 'alone'}/{name}"
            return await send(application(self.service), route, b"", {"idempotency-key": str(uuid4())})

        return await asyncio.gather(*map(request, MEMBERS))

    def hook(self, *_: Any, **__: Any) -> None:
        # The sentinel's own connection belongs to no handler.
        if current_watch.get():
            self.hook_calls.append(actor.get())


@pytest.fixture(params=ADAPTERS)
def trial(
    start_bed: StartBed,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> Iterator[Trial]:
    monkeypatch.setenv("TESTKIT_PATIENT", "1")
    monkeypatch.setattr(Sharing, "start", lambda _, ready, now: ready if ready == len(MEMBERS) else 0)
    trial = Trial(request.param(), start_bed, caplog)
    with override_settings(ROOT_URLCONF=tuple(urls(trial.service))):
        yield trial
    trial.has_ended.set()


def test_seeded_handlers_cannot_tell_a_batch(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    harmless: list[Habit] = [habits.set_variables, habits.write_in_savepoint, habits.write_book]
    telling: list[Habit] = [habits.fail, habits.enter_tenant, habits.catch_error, habits.count_own_rows]
    telling += [habits.write_book_before_its_author]
    if isinstance(trial.service.database, SQLAlchemy | AsyncSQLAlchemy):
        harmless += [habits.fill_session_info]
        telling += [habits.listen_to_session, habits.stop_autoflush]
    if isinstance(trial.service.database, Django):
        telling += [habits.fail_on_commit]
    random = Random(type(trial.service.database).__name__)

    def compare_with(habit: Habit, *, members: int, shares: bool | None) -> None:
        trial.script = {name: random.sample(harmless, random.randrange(4)) for name in MEMBERS}
        for name in random.sample(MEMBERS, members):
            trial.script[name].append(habit)
        trial.compare(shares=shares)

    trial.script = {name: random.sample(harmless, len(harmless)) for name in MEMBERS}
    trial.compare(shares=True)
    for habit in telling:
        compare_with(habit, members=2, shares=False)
    for habit in (habits.catch_error_of_lock, habits.catch_error_of_lock_in_sql):
        compare_with(habit, members=1, shares=None)
    trial.script = {"a": [habits.leave_an_orphan], "b": [habits.remove_orphans], "c": [], "d": []}
    trial.compare(shares=False)
    monkeypatch.setattr("sagamesh._batch.limit", lambda _: 0.1)
    for habit in (habits.hang_in_sql, habits.hang_in_program):
        compare_with(habit, members=1, shares=False)


def test_a_setting_made_on_connect_stays_and_a_history_keeps_each_version(trial: Trial) -> None:
    database: Any = trial.service.database
    setting = "set app.region = 'eu'"

    async def configure(db: Any) -> None:
        await execute(db, setting)
        await invoke(db.commit)

    def on_connect(db: Any, _: Any) -> None:
        db.cursor().execute(setting)
        db.commit()

    if isinstance(database, Django):
        connections.settings["default"]["OPTIONS"] = {"options": "-c app.region=eu"}
    elif isinstance(database, Psycopg | AsyncPsycopg):
        pool: Any = AsyncConnectionPool if database.is_async else ConnectionPool
        database.pool = pool(trial.bed.url, min_size=1, open=False, configure=styled(trial.service, configure))
    else:
        event.listen(database._adopt(), "connect", on_connect)
    trial.script = {name: [habits.write_book] for name in MEMBERS}
    assert [it.json.split("-")[3] for it in trial.compare(shares=True).answers] == ["eu"] * len(MEMBERS)
    trial.bed.sql(habits.HISTORY)
    assert sum("has a version" in row for row in trial.compare(shares=False).rows) == len(MEMBERS)


@pytest.mark.parametrize("trial", [SQLAlchemy, AsyncSQLAlchemy], indirect=True)
def test_listeners_of_sqlalchemy_run_for_each_handler(trial: Trial) -> None:
    def enter_tenant(_session: Any, _transaction: Any, connection: Any) -> None:
        connection.execute(text("select set_config('app.tenant', lower(:actor), true)"), {"actor": actor.get()})

    def compare_with(target: Any, name: str, listener: Any) -> Outcome:
        event.listen(target, name, listener)
        try:
            return trial.compare(shares=False)
        finally:
            event.remove(target, name, listener)

    replies = compare_with(Session, "after_begin", enter_tenant).answers
    assert [it.json.split("-")[2] for it in replies] == list(MEMBERS)
    database: Any = trial.service.database
    for target, name in [(Session, "before_commit"), (database._adopt(), "commit"), (database._adopt(), "checkout")]:
        assert compare_with(target, name, trial.hook).hook_calls == list("ABCD")
    trial.script["b"] = [habits.fail]
    assert compare_with(Session, "after_rollback", trial.hook).hook_calls == ["B"]


@pytest.mark.parametrize("trial", [Psycopg, AsyncPsycopg, Django], indirect=True)
def test_a_hook_at_the_checkout_runs_for_each_handler(trial: Trial) -> None:
    database: Any = trial.service.database
    with ExitStack() as stack:
        if isinstance(database, Django):
            connection_created.connect(trial.hook)
            stack.callback(connection_created.disconnect, trial.hook)
        else:
            pool: Any = AsyncConnectionPool if database.is_async else ConnectionPool
            database.pool = pool(trial.bed.url, min_size=1, open=False, check=trial.hook)
        assert trial.compare(shares=False).hook_calls == list("ABCD")


class Wrapping(Psycopg):
    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Any]:
        async with super().transaction() as db:
            db.execute("select set_config('app.tenant', lower(%s), true)", [actor.get()])
            yield db


@pytest.mark.parametrize("trial", [Wrapping], indirect=True)
def test_a_wrapper_of_the_transaction_runs_for_each_handler(trial: Trial) -> None:
    assert [it.json.split("-")[2] for it in trial.compare(shares=False).answers] == list(MEMBERS)
