"""Describes events, from which `meshctl sync` writes their contracts."""

from typing import Any

from ._events import Event, info, personal_fields


def present(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value not in (None, [], {})}


def event_schema(event: type[Event]) -> dict[str, Any]:
    return event.model_json_schema(mode="serialization")


def describe_event(event: type[Event]) -> dict[str, Any]:
    declared = info(event)
    return present(
        type=declared.type,
        revision=declared.revision,
        key=declared.key,
        outcome=declared.outcome,
        undone_by=declared.undone_by,
        personal=personal_fields(event),
        schema=event_schema(event),
    )
