"""Stands in for the sidecar's side of a delivery."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, TypeVar
from uuid import UUID

from .._effects import Envelope
from .._events import Event, consumed_versions, decode, encode, info, key_of, older_versions
from .._handlers import Consumer

C = TypeVar("C", bound=Consumer)
E = TypeVar("E", bound=Event)


@dataclass
class Published:
    published: list[Event] = field(default_factory=list, kw_only=True)
    """The published events, in order."""

    @property
    def published_names(self) -> list[str]:
        """Their names, such as `trip_confirmed`."""
        return [info(type(event)).name for event in self.published]

    def published_of(self, event: type[E]) -> list[E]:
        return [it for it in self.published if isinstance(it, event)]


def deliveries(
    consumers: Iterable[C], event: Event, event_id: UUID, time: datetime, context: Mapping[str, str]
) -> list[tuple[C, Event, Envelope]]:
    """The consumers of `event` or of a version that is published with it, each with the event as it reads it."""
    found = []
    for consumer in consumers:
        readable = {info(version).type for version in consumed_versions(consumer.event)}
        versions = [it for it in [*older_versions(event), event] if info(type(it)).type in readable]
        for version in versions[:1]:
            declared, data = info(type(version)), encode(version)
            attributes: dict[str, Any] = {f"ctx{name}": value for name, value in context.items()}
            attributes |= {"id": str(event_id), "type": declared.type, "subject": key_of(data, declared.key)}
            attributes |= {"time": time.isoformat(), "attempt": 1, "data": data}
            found.append((consumer, decode(consumer.event, declared.type, data), Envelope(attributes)))
    return found
