"""Tries a type on made-up values, so that `meshctl sync` can refuse one that cannot work."""

import json
import re
from collections.abc import Callable, Iterator
from typing import Any

from pydantic import TypeAdapter, ValidationError
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue

from ._parts import parts_of
from ._samples import Schema, choices, inlined, variants
from ._stored import Altered, Path

Problem = dict[str, Any]
"""A `field` and a `detail`. With `advice`, the type works for the usual values, and `sync` only warns."""


class _AnySchema(GenerateJsonSchema):
    """A state may have types and defaults that a JSON Schema cannot describe."""

    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> JsonSchemaValue:
        return {}

    def emit_warning(self, kind: Any, detail: str) -> None:
        pass


def try_type(
    adapter: TypeAdapter[Any], write: Callable[[TypeAdapter[Any], Any, str], Any]
) -> tuple[Any, list[Problem]]:
    """Writes values that the type accepts. Gives the JSON of the first, and a problem for each altered field."""
    schema = inlined(adapter.json_schema(schema_generator=_AnySchema))
    first = _search(adapter, schema)
    if refusals := _refusals(adapter, first):
        detail = "accepts no made-up value, so the type was not tried: give it Field(examples=[...])"
        return None, [{"field": ".".join(map(str, refusals[0])), "detail": detail, "advice": True}]
    problems: dict[str, Problem] = {}

    def written(value: Any) -> Any:
        try:
            return write(adapter, adapter.validate_json(json.dumps(value)), "")
        except Altered as error:
            problems.setdefault(error.field, {"field": error.field, "detail": error.detail})
        except Exception:
            # The type or the user's own code refuses the made-up value, which says nothing about real ones.
            pass
        return None

    sample, *_ = map(written, [first, *variants(schema, first)])
    return sample, list(problems.values())


def contract_problems(annotation: Any) -> Iterator[Problem]:
    """The parts of an event's type that accept what its contract refuses."""
    for part in parts_of(annotation):
        field = ".".join(part.path)
        pattern = part.schema.get("pattern")
        zone = part.schema.get("tz_constraint")
        if isinstance(pattern, re.Pattern) and re.compile(pattern.pattern).flags != pattern.flags & ~re.ASCII | re.U:
            detail = "has a pattern with a flag, which a contract cannot have: spell it out, as in [a-zA-Z]"
            yield {"field": field, "detail": detail}
        if part.schema.get("type") == "datetime" and zone in (None, "naive"):
            detail = "accepts a time without a zone, which an event cannot hold: use AwareDatetime"
            yield {"field": field, "detail": detail, "advice": zone is None}


def _refusals(adapter: TypeAdapter[Any], value: Any) -> list[Path]:
    """The places at which a type refuses a value. The user's own validators may raise anything for a made-up one."""
    try:
        adapter.validate_json(json.dumps(value))
    except ValidationError as error:
        return [it["loc"] for it in error.errors()]
    except Exception:
        return [()]
    return []


def _search(adapter: TypeAdapter[Any], schema: Schema) -> Any:
    """Changes the schema's first value, one place at a time, for as long as the type objects less."""

    def weight(value: Any) -> int:
        # A model's own validators run only once its fields are valid, so a refusal weighs more the deeper it is.
        return sum(1 + len(path) for path in _refusals(adapter, value))

    best = next(iter(choices(schema)), None)
    while least := weight(best):
        better = next((it for it in variants(schema, best) if weight(it) < least), None)
        if better is None:
            break
        best = better
    return best
