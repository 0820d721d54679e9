"""The bed, alone and under pytest-django."""

import os
import subprocess
import sys
from datetime import timedelta
from pathlib import Path
from typing import Any

import psycopg
import pytest

from sagamesh import Call, Effects, Event, Reject, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx
from sagamesh.testing import SagaTest, StartBed, explore
from shop import Expired, Ordered, Stocked

COUNTS = "select name, count from item order by name"


def test_the_result_of_a_call_is_recorded_in_a_transaction(start_bed: StartBed) -> None:
    service = Service("shop", Psycopg())

    def stock(tx: Tx[Stocked], event: Ordered, count: int) -> None:
        tx.db.execute("insert into item values (%s, %s)", [event.name, count])
        tx.publish(Stocked(name=event.name))
        if event.name == "ink":
            raise Reject("no ink")

    @service.call(record=stock)
    async def ask_supplier(call: Call, event: Ordered) -> int:
        return 7

    @service.call()
    def remind(call: Call[Expired], event: Stocked) -> None:
        call.publish(Expired(name=event.name))

    bed = start_bed(service)
    assert bed.deliver(Ordered(name="pen")).published == [Stocked(name="pen")]
    with pytest.raises(Reject, match="no ink"):
        bed.deliver(Ordered(name="ink"))
    assert bed.sql(COUNTS) == [("pen", 7)]
    assert bed.deliver(Stocked(name="pen")).published == [Expired(name="pen")]


class Tally(Saga):
    orders: int = 0
    is_stocked: bool = False

    def has_ended(self) -> bool:
        return self.is_stocked

    @step()
    def ordered(self, effects: Effects[Expired], event: Ordered) -> None:
        self.orders += 1
        effects.schedule(Expired(name=event.name), timedelta(hours=1))

    @step()
    def stocked(self, tx: Tx, event: Stocked) -> None:
        self.is_stocked = True
        tx.db.execute("insert into item values (%s, %s)", [event.name, self.orders])


def test_a_saga_with_sql_runs_in_the_bed_and_not_in_memory(start_bed: StartBed) -> None:
    service, pen = Service("shop", Psycopg()), Ordered(name="pen")
    service.saga(Tally)
    bed = start_bed(service)
    assert [bed.deliver(pen).scheduled for _ in range(2)] == [[(Expired(name="pen"), timedelta(hours=1))]] * 2
    bed.deliver(Stocked(name="pen"))
    assert (bed.sql(COUNTS), service.read_saga(Tally, "pen")) == ([("pen", 2)], Tally(orders=2, is_stocked=True))
    assert bed.sql("select count(*) from mesh.scheduled") == [(0,)]
    with pytest.raises(TypeError, match=r"tally-on-stocked runs SQL.*start_bed"):
        SagaTest(Tally).deliver(pen, Stocked(name="pen"))


def test_a_saga_without_sql_runs_in_the_bed_beside_a_subscriber(start_bed: StartBed) -> None:
    service = Service("shop", Psycopg())

    @service.subscriber()
    def stock(tx: Tx[Stocked], event: Ordered) -> None:
        tx.publish(Stocked(name=event.name))

    @service.saga
    class Reminder(Saga):
        @step()
        def ordered(self, effects: Effects[Expired], event: Ordered) -> None:
            effects.publish(Expired(name=event.name))

    assert start_bed(service).deliver(Ordered(name="pen")).published == [Stocked(name="pen"), Expired(name="pen")]


def test_a_request_takes_a_context_and_only_committed_events_are_shown(start_bed: StartBed) -> None:
    service = Service("shop", Psycopg())

    def restock(tx: Tx[Stocked | Expired]) -> None:
        with tx.db.transaction():
            tx.publish(Expired(name="undone"))
            raise psycopg.Rollback
        tx.publish(Stocked(name=tx.context["tenant"]))

    @service.operation("POST /stock", context=lambda request: {"tenant": request.native.user.tenant})
    def stock(tx: Tx[Stocked | Expired]) -> None:
        tx.continue_flow("pen")
        restock(tx)

    @service.subscriber()
    def reorder(tx: Tx[Stocked | Expired], event: Ordered) -> None:
        restock(tx)

    bed, context = start_bed(service), {"tenant": "acme"}
    response = bed.request("POST /stock", context=context)
    assert (response.published, response.continued_flow) == ([Stocked(name="acme")], "pen")
    assert bed.deliver(Ordered(name="pen"), context=context).published == [Stocked(name="acme")]
    headers = "select headers like '%ce-ctxtenant%acme%', strpos(headers, mesh.flow_id('pen')::text) > 0"
    assert bed.sql(f"{headers} from mesh.outbox order by seq") == [(True, True), (True, False)]


def test_things_with_equal_keys_have_their_own_flows_and_contexts(start_bed: StartBed) -> None:
    service = Service("shop", Psycopg())

    class Registered(Event, service="shop", key="id", entry=True):
        id: int

    class Paid(Event, service="shop", key="order_id", entry=True):
        user_id: int
        order_id: int

    class Returned(Event, service="shop", key="order_id"):
        order_id: int

    @service.operation("POST /users")
    def register(tx: Tx[Registered]) -> None:
        tx.publish(Registered(id=1))

    @service.operation("POST /orders", context=lambda _: {"tenant": "acme"})
    def pay(tx: Tx[Paid]) -> None:
        tx.publish(Paid(user_id=1, order_id=1))

    @service.operation("POST /returns")
    def give_back(tx: Tx[Returned]) -> None:
        tx.publish(Returned(order_id=1))

    bed = start_bed(service)
    for route in ["POST /users", "POST /orders", "POST /returns"]:
        bed.request(route)
    user, order, later = bed.sql("select mesh.header_flow(headers), headers ~ 'acme' from mesh.outbox order by seq")
    assert (later, later[1]) == (order, True)
    assert user[0] != order[0]
    assert bed.sql("select count(*) from mesh.entry_kind") == [(2,)]


def test_the_events_that_start_a_flow_are_shown(start_bed: StartBed) -> None:
    service = Service("shop", Psycopg())

    @service.saga
    class Waitlist(Saga):
        @step()
        def ordered(self, effects: Effects[Stocked], event: Ordered) -> None:
            effects.publish(Stocked(name=event.name))
            effects.start_flow(Stocked(name="next"))

    @service.subscriber()
    def pass_on(tx: Tx[Stocked], event: Ordered) -> None:
        tx.start_flow(Stocked(name="next"))

    saga = SagaTest(Waitlist)
    saga.deliver(Ordered(name="pen"))
    assert (saga.published_names, saga.started) == (["stocked", "stocked"], [Stocked(name="next")])
    bed = start_bed(service)
    assert bed.deliver(Ordered(name="pen")).started == [Stocked(name="next")] * 2
    headers = "select headers like '%ce-startedby%', strpos(headers, left(mesh.flow_id('next')::text, 23)) > 0"
    assert bed.sql(f"{headers} from mesh.outbox where partition_key = 'next'") == [(True, True)] * 2


def test_explore_fails_outside_a_project(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"(?s)`meshctl explore` failed.*cannot read .*mesh\.toml"):
        explore(project=tmp_path)


def test_the_bed_works_under_pytest_django() -> None:
    tests = Path(__file__).parent
    command: list[Any] = [sys.executable, "-m", "pytest", "--quiet", "--override-ini=addopts=", "--ds=django_settings"]
    variables = {**os.environ, "PYTHONPATH": os.pathsep.join([str(tests), *sys.path])}
    ran = subprocess.run([*command, tests / "under_pytest_django.py"], env=variables, capture_output=True, text=True)
    assert ran.returncode == 0 and "4 passed" in ran.stdout, ran.stdout + ran.stderr
