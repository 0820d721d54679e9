"""The join, and sagas in memory."""

import json
from dataclasses import asdict
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel, TypeAdapter

from sagamesh import Effects, Join, Reject, Saga, Service, step
from sagamesh.psycopg import Psycopg
from sagamesh.testing import SagaTest, StartBed
from shop import Expired, Named, Ordered, Stocked

CASES = json.loads((Path(__file__).parents[2] / "join-cases.json").read_text())


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_a_join_decides_as_in_every_language(case: dict[str, Any]) -> None:
    stored = TypeAdapter(Join[str])
    join = Join.of(*case["of"]) if case["of"] else Join()
    for call in case["calls"]:
        join = stored.validate_json(stored.dump_json(join))
        method, arguments = getattr(join, call["call"]), [call[name] for name in ("part", "parts") if name in call]
        if call.get("rejected"):
            with pytest.raises(Reject):
                method(*arguments)
        else:
            assert {name: it for name, it in asdict(method(*arguments)).items() if it} == call["decision"]
    assert json.loads(stored.dump_json(join)) == case["stored"]


class Share(BaseModel, frozen=True):
    cents: int
    seller: str


def test_parts_keep_their_type_and_are_sorted_by_their_fields() -> None:
    parts = [Share(cents=9, seller="bo"), Share(cents=10, seller="al"), Share(cents=10, seller="bo")]
    stored, join = TypeAdapter(Join[Share]), Join[Share]()
    assert join.start(reversed(parts)).ask == parts
    assert stored.validate_json(stored.dump_json(join)).waiting == parts
    with pytest.raises(Reject, match="1001 parts"):
        Join[int]().start(range(1001))


class Answered(Named, service="supplier"):
    order: str


class Restock(Saga):
    parts: Join = Join.of("pen", "ink")
    is_noted: bool = False

    def has_ended(self) -> bool:
        return self.parts.has_ended

    @step()
    def ordered(self, effects: Effects[Expired], event: Ordered) -> None:
        effects.schedule(Expired(name=event.name), timedelta(hours=1))

    @step(key="order")
    def answered(self, effects: Effects[Stocked], event: Answered) -> None:
        effects.publish_if(self.parts.done(event.name).completed, Stocked(name=event.order))

    @step()
    def ended(self, effects: Effects, event: Stocked | Expired) -> None:
        self.is_noted = True
        self.parts.cancel()


ANSWERS = [Answered(name=name, order="first") for name in ("pen", "ink")]


def test_every_order_is_tried_on_a_state_of_its_own() -> None:
    tests = list(SagaTest.every_order(Restock, [Ordered(name="first"), *ANSWERS]))
    assert [test.published for test in tests] == [[Stocked(name="first")]] * 6
    # The end cancels the deadline, unless the order comes last.
    assert sum(len(test.scheduled) for test in tests) == 2


def test_a_deadline_comes_at_its_time_and_only_for_a_saga_that_has_not_ended() -> None:
    test = SagaTest(Restock)
    test.deliver(Ordered(name="first"), Ordered(name="second"), *ANSWERS)
    assert (state := test.state("first")) and state.is_noted
    test.advance(timedelta(minutes=59))
    assert (test.published_of(Expired), test.state("second")) == ([], None)
    test.advance(timedelta(minutes=1))
    assert test.published_of(Expired) == [Expired(name="second")]
    assert (state := test.state("second")) and state.parts.has_failed


def test_an_ended_state_is_never_forgotten() -> None:
    test = SagaTest(Restock)
    test.deliver(Expired(name="pen"))
    test.advance(timedelta(days=1000))
    state = test.state("pen")
    assert state is not None
    assert state.has_ended()


def test_only_a_uuid_is_one_key_in_either_case() -> None:
    test, key = SagaTest(Restock), "0a1b2c3d-0000-4000-8000-00000000abcd"
    test.deliver(Ordered(name=key), Answered(name="pen", order=key.upper()), Answered(name="ink", order=key))
    test.deliver(Answered(name="pen", order="FIRST"), Answered(name="ink", order="first"))
    assert (test.published_names, test.scheduled) == (["stocked"], [])
    assert test.state(key) is not None and test.state(key) == test.state(key.upper())


def test_a_loop_and_an_event_without_a_step_fail_the_test() -> None:
    class Echo(Saga):
        @step()
        def again(self, effects: Effects[Ordered], event: Ordered) -> None:
            effects.publish(event)

    with pytest.raises(AssertionError, match="loops on Ordered"):
        SagaTest(Echo).deliver(Ordered(name="pen"))
    with pytest.raises(ValueError, match=r"no step for shop\.stocked\.v1"):
        SagaTest(Echo).deliver(Stocked(name="pen"))


def test_a_stored_state_is_read_as_its_type(start_bed: StartBed) -> None:
    bed = start_bed(service := Service("shop", Psycopg()))
    insert = "insert into mesh.saga_state (saga, key, version, state) values ('restock', 'first', 1, %s)"
    bed.sql(insert, ['{"is_noted": true}'])
    assert (service.read_saga(Restock, "first"), service.read_saga(Restock, "second")) == (Restock(is_noted=True), None)
