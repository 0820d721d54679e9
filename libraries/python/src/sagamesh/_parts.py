"""Finds the parts of a type in the schema by which Pydantic checks it.

That schema has every model, dataclass, `TypedDict` and alias resolved, which the annotations do not.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import TypeAdapter

_FIELDS = ("model-field", "dataclass-field", "typed-dict-field", "computed-field")
# These keys hold the user's own values.
_VALUES = ("config", "default", "expected", "members", "metadata")


@dataclass(frozen=True)
class Part:
    schema: Mapping[str, Any]
    path: tuple[str, ...] = ()
    """The JSON names of the fields that lead to it."""
    other_names: tuple[str, ...] = ()
    """The names by which a client may send the last of those fields."""


def parts_of(annotation: Any) -> list[Part]:
    """The type and every type inside it. Each appears once for each name of its field, which ends a recursion."""
    root: Mapping[str, Any] = TypeAdapter(annotation).core_schema
    definitions = {it["ref"]: it for it in root.get("definitions", [])}
    parts = [Part(root["schema"] if definitions else root)]
    seen = set()
    for part in parts:
        for name, schema in _inside(part.schema, definitions):
            inner = Part(schema, part.path, part.other_names)
            if schema.get("type") in _FIELDS:
                name = schema.get("name") or schema.get("property_name") or name
                written = schema.get("serialization_alias") or schema.get("alias") or name
                inner = Part(schema, (*part.path, written), (name, *_names_in(schema.get("validation_alias"))))
            if (mark := (id(schema), inner.path[-1:], inner.other_names)) not in seen:
                seen.add(mark)
                parts.append(inner)
    return parts


def _inside(schema: Mapping[str, Any], definitions: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    if schema.get("schema_ref") in definitions:
        yield "", definitions[schema["schema_ref"]]
    for key, value in schema.items():
        if key in ("fields", "choices") and isinstance(value, dict):
            yield from ((name, it) for name, it in value.items() if isinstance(it, dict))
        elif key not in _VALUES:
            yield from (("", it) for it in _flat(value) if isinstance(it, dict))


def _flat(value: Any) -> list[Any]:
    return [it for item in value for it in _flat(item)] if isinstance(value, list | tuple) else [value]


def _names_in(alias: Any) -> list[str]:
    """An alias is a name, a path, or a choice of paths."""
    if isinstance(alias, list) and alias and isinstance(alias[0], list):
        return [name for path in alias for name in _names_in(path)]
    return [it for it in _flat(alias) if isinstance(it, str)][-1:]
