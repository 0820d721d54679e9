"""Each argument that takes a duration takes a `timedelta` or a text, and names itself in its error."""

from datetime import timedelta
from random import Random
from typing import Any

import pytest

from sagamesh import Call, DeclarationError, Effects, GaveUp, Reject, RetryAfter, Saga, Service, Step, step
from sagamesh._durations import duration_of
from sagamesh.psycopg import Psycopg, Tx
from sagamesh.testing import SagaTest
from shop import Expired, Ordered, Stocked

BAD: list[Any] = [5, 1.5, "", "5", "soon", "1h later", "-1h", "1 fortnight", "9" * 30 + "d"]


def test_a_duration_is_the_sum_of_its_parts() -> None:
    spellings = {
        0.001: "ms msec millis",
        1: "s sec seconds",
        60: "m min minutes",
        3600: "h hr hours",
        604_800: "w week",
    }
    random = Random(1)
    for _ in range(200):
        counts = {size: random.randrange(1, 200) / 2 for size in random.sample(list(spellings), random.randint(1, 3))}
        gap = random.choice(["", " "])
        text = gap.join(f"{count:g}{gap}{random.choice(spellings[size].split())}" for size, count in counts.items())
        assert duration_of(text) == timedelta(seconds=sum(size * count for size, count in counts.items())), text


def test_retry_after() -> None:
    assert [RetryAfter(it).seconds for it in ("1h", "1500ms", "0s", timedelta(minutes=2))] == [3600, 2, 1, 120]
    for bad in BAD:
        with pytest.raises(ValueError, match=r"the delay of RetryAfter is .* must be a timedelta, or a text"):
            RetryAfter(bad)


def test_the_deadlines_of_a_flow() -> None:
    service = Service("shop", Psycopg())
    service.flow("order", entry=Ordered, ends=[Stocked], within="1h", steps=[Step(Ordered, [Stocked], within="2m")])
    assert [it["within_seconds"] for it in service.describe()["flows"][0]["steps"]] == [3600, 120]
    for bad in BAD:
        with pytest.raises(DeclarationError, match="the flow late: `within` is"):
            service.flow("late", entry=Ordered, ends=[Stocked], within=bad)


@pytest.mark.parametrize("name", ["backoff", "backoff_max", "timeout", "give_up_after"])
def test_an_option_takes_no_bare_number(name: str) -> None:
    def mail(call: Call, event: Ordered) -> None: ...
    def abandon(tx: Tx, event: Ordered, gave_up: GaveUp) -> None: ...

    options: dict[str, Any] = {name: 30}
    with pytest.raises(DeclarationError, match=f"mail: `{name}` is 30, and must be"):
        Service("shop", Psycopg()).call(give_up=abandon, **options)(mail)


def test_a_scheduled_event_and_the_clock_of_a_test() -> None:
    class Deadline(Saga):
        @step()
        def ordered(self, effects: Effects[Expired], event: Ordered) -> None:
            effects.schedule(Expired(name=event.name), event.name)

    test = SagaTest(Deadline)
    test.deliver(Ordered(name="15m"))
    test.advance("14m 59s")
    assert test.published == []
    test.advance("1s")
    assert test.published == [Expired(name="15m")]
    with pytest.raises(ValueError, match="the argument of `advance` is 'soon'"):
        test.advance("soon")
    with pytest.raises(Reject, match="scheduled for 'soon': pass a datetime"):
        test.deliver(Ordered(name="soon"))
