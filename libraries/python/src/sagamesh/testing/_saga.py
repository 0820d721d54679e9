"""Runs a saga in memory."""

import re
from bisect import insort
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import permutations
from typing import Any, Generic
from uuid import UUID, uuid5

from .._durations import required_duration
from .._effects import Effect, Effects, Envelope
from .._events import Event, info
from .._saga import S, SagaStep, steps_of
from .._state import load, store
from ._deliveries import Published, deliveries, saga_key

# Eight events have 40,320 orders.
_PERMUTED_MAX = 8
_HOPS_MAX = 32
_UNDELAYED_MAX = 10_000
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


class SagaTest(Published, Generic[S]):
    """Runs a saga without a database, on a clock that starts at the Unix epoch.

    As in a service, states and events pass through JSON, the saga consumes its own events, and its end cancels what it
    has scheduled. An error of a step passes to the test. A step with SQL needs a `Bed`.
    """

    def __init__(self, saga: type[S]) -> None:
        super().__init__()
        self.now = datetime.fromtimestamp(0, UTC)
        self._saga = saga
        self._steps = steps_of(saga)
        self._states: dict[str, Any] = {}
        self._scheduled: list[tuple[datetime, str, Event, Mapping[str, str]]] = []
        self._delivered = 0

    @classmethod
    def every_order(
        cls, saga: type[S], events: Sequence[Event], *, after: Sequence[Event] = ()
    ) -> Iterator["SagaTest[S]"]:
        """Yields a test for each order of up to eight `events`, which follow those of `after`.

        Each order is printed first, so the output of a failed test ends with the one at fault.
        """
        if len(events) > _PERMUTED_MAX:
            raise ValueError(f"{len(events)} events have too many orders: pass at most {_PERMUTED_MAX}")
        for order in permutations(events):
            print("order:", ", ".join(type(event).__name__ for event in order))
            test = cls(saga)
            test.deliver(*after, *order)
            yield test

    def deliver(self, *events: Event, context: Mapping[str, str] | None = None) -> None:
        """Delivers each event, and then those that the saga publishes for itself."""
        for event in events:
            if not self._propagate(event, context or {}):
                raise ValueError(f"{self._saga.__name__} has no step for {info(type(event)).type}")

    def advance(self, by: timedelta | str) -> None:
        """Moves the clock, and delivers the scheduled events as they fall due."""
        until = self.now + required_duration(by, "the argument of `advance`")
        undelayed = 0
        while self._scheduled and self._scheduled[0][0] <= until:
            due, _, event, context = self._scheduled[0]
            undelayed = 0 if due > self.now else undelayed + 1
            if undelayed > _UNDELAYED_MAX:
                raise AssertionError(f"the saga loops on {type(event).__name__}")
            self.now = due
            del self._scheduled[0]
            self.published.append(event)
            self._propagate(event, context)
        self.now = until

    def state(self, key: str | int | UUID) -> S | None:
        """The state of `key`; `None` until a step has changed it."""
        stored = self._states.get(_lower_uuid(str(key)))
        return None if stored is None else load(self._saga, stored, self._saga.__saga__.version)

    @property
    def scheduled(self) -> list[Event]:
        """The events that are still scheduled, earliest first."""
        return [event for _, _, event, _ in self._scheduled]

    def _propagate(self, first: Event, context: Mapping[str, str]) -> bool:
        """Returns whether a step has consumed `first`."""
        queue = deque([(first, context, 0)])
        is_consumed = False
        while queue:
            event, context, hops = queue.popleft()
            if hops > _HOPS_MAX:
                raise AssertionError(f"the saga loops on {type(event).__name__}")
            self._delivered += 1
            for delivery in deliveries(self._steps, event, UUID(int=self._delivered), self.now, context):
                is_consumed = True
                queue.extend((*published, hops + 1) for published in self._run(*delivery, context))
        return is_consumed

    def _run(
        self, step: SagaStep, event: Event, envelope: Envelope, context: Mapping[str, str]
    ) -> list[tuple[Event, Mapping[str, str]]]:
        """Returns the events that the step has published, each with its context."""
        if step.has_transaction:
            remedy = "deliver its event to a bed, from the fixture `start_bed`"
            raise TypeError(f"the step {step.name} runs SQL, and a SagaTest has no database: {remedy}")
        key = _lower_uuid(saga_key(step, envelope))
        state = self.state(key) or self._saga()
        had_ended = state.has_ended()
        effects: Effects[Any] = Effects(step, uuid5(envelope.id, step.name), envelope)
        step.function(state, effects, event)
        if key in self._states or state != self._saga():
            self._states[key] = store(state)
        if state.has_ended() and not had_ended:
            self._scheduled = [it for it in self._scheduled if it[1] != key]
        published: list[tuple[Event, Mapping[str, str]]] = []
        for effect in effects._effects:
            inherited = {**context, **effect.json.get("context", {})}
            if now := self._apply(effect, inherited):
                published.append((now, inherited))
        return published

    def _apply(self, effect: Effect, context: Mapping[str, str]) -> Event | None:
        """Returns the event, if it is published now."""
        key = _lower_uuid(effect.json["key"])
        if effect.event is None:
            cancelled = (key, effect.json["event"])
            self._scheduled = [it for it in self._scheduled if (it[1], info(type(it[2])).qualified_name) != cancelled]
        elif effect.due is None:
            self._note_published(effect, effect.event)
            return effect.event
        else:
            due = self.now + effect.due if isinstance(effect.due, timedelta) else effect.due
            insort(self._scheduled, (max(due, self.now), key, effect.event, context), key=lambda it: it[0])
        return None


def _lower_uuid(key: str) -> str:
    """In a service, a UUID is one key in either case."""
    return key.lower() if _UUID.fullmatch(key) else key
