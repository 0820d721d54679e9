"""Describes events and other types, from which `meshctl sync` writes the contracts."""

from collections.abc import Iterable
from typing import Any

from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue
from pydantic_core import core_schema

from ._effects import Emitter
from ._events import Event, consumed_versions, info
from ._handlers import Consumer, Operation, Subscriber
from ._personal import has_unnamed_mark, personal_fields
from ._problems import Problem, contract_problems, try_type
from ._saga import Saga, SagaStep
from ._stored import adapter_of, to_body, to_stored

_DECIMAL = r"^-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?$"
_TIME = r"^[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]+)?(Z|[+-][0-9]{2}:[0-9]{2})?$"
_DURATION = r"^-?P([0-9]+Y)?([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+(\.[0-9]+)?S)?)?$"


class _Contract(GenerateJsonSchema):
    """Describes the texts that Pydantic writes.

    Its own schema takes any text for a decimal. It names the formats `time`, which needs a zone, and `duration`, which
    has neither a sign nor fractions.
    """

    def decimal_schema(self, schema: core_schema.DecimalSchema) -> JsonSchemaValue:
        return {"type": "string", "pattern": _DECIMAL}

    def time_schema(self, schema: core_schema.TimeSchema) -> JsonSchemaValue:
        return _matching(super().time_schema(schema), _TIME)

    def timedelta_schema(self, schema: core_schema.TimedeltaSchema) -> JsonSchemaValue:
        return _matching(super().timedelta_schema(schema), _DURATION)


class _State(_Contract):
    """Describes a saga's state as it is stored: with every field, whatever its default."""

    def field_is_required(self, field: Any, total: bool) -> bool:
        return field["type"] != "typed-dict-field" or super().field_is_required(field, total)

    def default_schema(self, schema: core_schema.WithDefaultSchema) -> JsonSchemaValue:
        return self.generate_inner(schema["schema"])

    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> JsonSchemaValue:
        return {}


def _matching(schema: JsonSchemaValue, pattern: str) -> JsonSchemaValue:
    """A model's settings can have a time written as a number."""
    return {"type": "string", "pattern": pattern} if schema["type"] == "string" else schema


def present(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value not in (None, [], {})}


def event_schema(event: type[Event]) -> dict[str, Any]:
    return event.model_json_schema(mode="serialization", schema_generator=_Contract)


def describe_event(event: type[Event]) -> dict[str, Any]:
    declared = info(event)
    schema = event_schema(event)
    former_schema = event.model_json_schema(mode="serialization")
    sample, problems = try_type(adapter_of(event), to_body)
    return present(
        type=declared.type,
        revision=declared.revision,
        key=declared.key,
        outcome=declared.outcome,
        undone_by=declared.undone_by,
        personal=personal_fields(event),
        schema=schema,
        # Earlier releases have locked contracts in Pydantic's own form.
        former_schema=former_schema if former_schema != schema else None,
        sample=sample,
        problems=[*problems, *contract_problems(event)],
    )


def describe_state(saga: type[Saga]) -> dict[str, Any]:
    declared = saga.__saga__
    schema = saga.model_json_schema(mode="serialization", schema_generator=_State)
    return {"saga": declared.name, "version": declared.version, "upcasts": sorted(declared.upcasts), "schema": schema}


def describe_types(emitters: Iterable[Emitter]) -> dict[str, Any]:
    """The problems of the types that are no events, and the personal fields of the events that are consumed."""
    problems: dict[str, list[Problem]] = {}
    consumed: set[type[Event]] = set()
    for it in emitters:
        if isinstance(it, Consumer):
            consumed.update(consumed_versions(it.event))
        if isinstance(it, SagaStep) and (saga := f"sagas.{it.saga.__saga__.name}") not in problems:
            _, problems[saga] = try_type(adapter_of(it.saga), to_stored)
        if isinstance(it, Subscriber) and it.record:
            _, altered = try_type(it.record.result.adapter, to_stored)
            problems[f"subscribers.{it.name}"] = altered + _unnamed_mark(it.record.result.annotation)
        if isinstance(it, Operation) and it.body:
            problems[f"operations.{it.name}"] = _unnamed_mark(it.body.annotation)
    return present(
        problems=[{"of": part, **problem} for part, found in problems.items() for problem in found],
        personal=sorted({name for event in consumed for name in personal_fields(event)}),
    )


def _unnamed_mark(annotation: Any) -> list[Problem]:
    detail = "is personal, and has no field by whose name tools could mask it: put it into a model"
    return [{"field": "", "detail": detail}] if has_unnamed_mark(annotation) else []
