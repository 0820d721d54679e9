"""Checks the events and saga states that an operator gives against their types. The sidecar carries the act out."""

from typing import Any
from uuid import UUID

from ._effects import Effects, Emitter
from ._errors import Reject
from ._events import Event, decode, info
from ._http import Response
from ._registry import Registry
from ._saga import Saga, SagaStep
from ._state import DroppedField, load, store


def find_offer(service: Registry[Any], event_type: str) -> type[Event] | None:
    return next((event for event in service._offered() if info(event).type == event_type), None)


def find_saga(service: Registry[Any], name: str) -> type[Saga] | None:
    sagas = (step.saga for step in service._emitters.values() if isinstance(step, SagaStep))
    return next((saga for saga in sagas if saga.__saga__.name == name), None)


def check_offer(event: type[Event], body: dict[str, Any]) -> Response:
    """Answers with the effect that publishes an offered event, with its defaults and its dual-published versions."""
    effects: Effects[Any] = Effects(Emitter("an operator", (event,)), UUID(int=0))
    effects.publish(decode(event, body["type"], body["data"]))
    return Response.json({"effects": effects._end()})


def check_state(saga: type[Saga], body: dict[str, Any]) -> Response:
    """Answers with a corrected state, as a step that changes nothing would leave it."""
    try:
        state = load(saga, body["state"], body["version"], "the new state")
    except DroppedField as error:
        raise Reject(f"the saga's type has no field `{error.field}`") from None
    return Response.json({"state": store(state), "version": saga.__saga__.version, "ended": state.has_ended()})
