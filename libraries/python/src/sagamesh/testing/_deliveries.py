"""Stands in for the sidecar's side of a delivery."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, TypeVar
from uuid import UUID

from .._effects import Effect, Envelope
from .._events import Event, consumed_versions, decode, encode, info, key_of, older_versions, published_versions
from .._handlers import Consumer
from .._registry import Registry
from .._saga import SagaStep

C = TypeVar("C", bound=Consumer)
E = TypeVar("E", bound=Event)


@dataclass
class Published:
    published: list[Event] = field(default_factory=list, kw_only=True)
    """The published events, in order."""
    started: list[Event] = field(default_factory=list, kw_only=True)
    """Those of them that have started a flow of their own."""

    @property
    def published_names(self) -> list[str]:
        """Their names, such as `trip_confirmed`."""
        return [info(type(event)).name for event in self.published]

    def published_of(self, event: type[E]) -> list[E]:
        return [it for it in self.published if isinstance(it, event)]

    def _note_published(self, effect: Effect, event: Event) -> None:
        self.published.append(event)
        if effect.json.get("starts_flow"):
            self.started.append(event)


def deliveries(
    consumers: Iterable[C], event: Event, event_id: UUID, time: datetime, context: Mapping[str, str]
) -> list[tuple[C, Event, Envelope]]:
    """The consumers of `event` or of a version that is published with it, each with the event as it reads it."""
    found = []
    for consumer in consumers:
        readable = {info(version).type for version in consumed_versions(consumer.event)}
        versions = [it for it in [*older_versions(event), event] if info(type(it)).type in readable]
        for version in versions[:1]:
            declared = info(type(version))
            data = encode(version)
            attributes: dict[str, Any] = {f"ctx{name}": value for name, value in context.items()}
            attributes |= {"id": str(event_id), "type": declared.type, "subject": key_of(data, declared.key)}
            attributes |= {"time": time.isoformat(), "attempt": 1, "data": data}
            found.append((consumer, decode(consumer.event, declared.type, data), Envelope(attributes)))
    return found


def saga_key(step: SagaStep, envelope: Envelope) -> str:
    """The key that selects a step's state."""
    return key_of(envelope.attributes["data"], step.key) if step.key else envelope.key


def with_ticket(service: Registry[Any], consumer: Consumer, envelope: Envelope) -> dict[str, Any]:
    """The event with the attribute `delivery`, with which a program claims it. It has no `server`, so any takes it."""
    name = consumer.name
    event_id = str(envelope.id)
    ticket: dict[str, Any] = {"service": service.name, "subscriber": name, "emitter": f"{name}@0"}
    ticket["publishes"] = [info(it).type for event in consumer.publishes for it in published_versions(event)]
    ticket["inherited"] = {f"ce-{key}": it for key, it in envelope.attributes.items() if key.startswith("ctx")}
    ticket |= {"id": event_id, "occurrence": event_id, "flow": event_id, "key": envelope.key}
    # A day, since a test may stop in a debugger.
    ticket |= {"attempt": 1, "content": 0, "hops": 0, "timeout_ms": 86_400_000}
    if isinstance(consumer, SagaStep):
        steps = [it for it in service._emitters.values() if isinstance(it, SagaStep) and it.saga is consumer.saga]
        ticket["step"] = {
            "saga": consumer.saga.__saga__.name,
            "key": saga_key(consumer, envelope),
            "subscribers": [it.name for it in steps],
            "keyed_by_field": [it.name for it in steps if it.key],
        }
    return {**envelope.attributes, "delivery": json.dumps(ticket)}
