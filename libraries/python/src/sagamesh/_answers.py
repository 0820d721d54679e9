"""Runs the handlers without a transaction, whose answers the sidecar commits."""

from contextvars import copy_context
from datetime import datetime
from typing import Any
from uuid import NAMESPACE_URL, UUID, uuid5

from ._attempt import Attempt
from ._database import invoke
from ._effects import Call, Effects, Envelope
from ._errors import Reject
from ._events import Event, decode
from ._handlers import Consumer, Cron, Redo, Subscriber
from ._http import Response
from ._saga import Saga, SagaStep
from ._state import load, store
from ._stored import to_stored
from ._tracing import continued


async def call(subscriber: Subscriber, cloud_event: dict[str, Any], idempotency_key: str, attempt: Attempt) -> Response:
    outside: Call[Any] = Call(subscriber, UUID(idempotency_key), Envelope(cloud_event))
    outside._attempt = attempt
    event = event_of(subscriber, cloud_event)
    # An attempt that has ended while it waited for its thread must not start: the call may have given up by now.
    attempt.seconds_left()
    with continued(cloud_event):
        returned = await invoke(subscriber.function, outside, event)
    effects = outside._end()
    record = subscriber.record
    if record is None:
        return Response.json({"effects": effects})
    if effects:
        raise Reject(f"{subscriber.name} records its result: publish in that function, not in the call")
    # A stored result is final, so an invalid one would outlive the program's fix.
    return Response.json({"result": to_stored(record.result.adapter, returned, f"the result of {subscriber.name}")})


async def cron(cron: Cron, body: dict[str, Any]) -> Response:
    effects: Effects[Any] = Effects(cron, uuid5(NAMESPACE_URL, f"urn:mesh:cron:{cron.name}:{body['due']}"))
    await invoke(cron.function, effects, datetime.fromisoformat(body["due"]))
    return Response.json({"effects": effects._end()})


def steps(step: SagaStep, body: dict[str, Any] | list[dict[str, Any]]) -> Response:
    if isinstance(body, list):
        return Response.json([copy_context().run(_step, step, it) for it in body])
    return Response.json(_step(step, body))


def _step(step: SagaStep, body: dict[str, Any]) -> dict[str, Any]:
    state = entered(step, body)
    effects: Effects[Any] = Effects(step, UUID(body["seed"]), Envelope(body["event"]))
    with continued(body["event"]):
        step.function(state, effects, event_of(step, body["event"]))
    compensates = {"compensates": effects._compensates} if effects._compensates else {}
    return {**left(step, body, state), "effects": effects._end(), **compensates}


def event_of(consumer: Consumer | Redo, cloud_event: dict[str, Any]) -> Event:
    return decode(consumer.event, cloud_event["type"], cloud_event.get("data", {}))


def entered(step: SagaStep, stored: dict[str, Any]) -> Saga:
    """The state that a step gets."""
    return step.saga() if stored.get("state") is None else load(step.saga, stored["state"], stored["version"])


def left(step: SagaStep, stored: dict[str, Any], state: Saga) -> dict[str, Any]:
    """The state that a step has left, as the protocol has it."""
    is_blank = stored.get("state") is None and state == step.saga()
    version = step.saga.__saga__.version
    return {"state": None if is_blank else store(state), "version": version, "ended": state.has_ended()}
