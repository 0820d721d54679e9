"""The mark of personal data, and the fields that have it."""

from typing import Annotated, Any, TypeVar, get_args

from pydantic import GetJsonSchemaHandler

from ._parts import Part, parts_of

T = TypeVar("T")


class _IsPersonal:
    """The mark of `Personal`."""

    @staticmethod
    def __get_pydantic_json_schema__(schema: Any, handler: GetJsonSchemaHandler) -> Any:
        """Changes nothing. Pydantic keeps this function with the marked type, wherever that is used."""
        return handler(schema)


Personal = Annotated[T, _IsPersonal]
"""Marks a field as personal data, which captures pseudonymize and the observer masks: `phone: Personal[str]`.

You can use it at any depth of an event, a request, a saga's state or a call's result.
"""


def is_personal(annotation: Any) -> bool:
    """Whether the annotation itself has the mark. It needs no complete model."""
    return annotation is _IsPersonal or any(map(is_personal, get_args(annotation)))


def personal_fields(annotation: Any, *, in_request: bool = False) -> list[str]:
    """The JSON names of the personal fields at any depth. A personal type that is in no field has them in its own.

    A request is recorded as its client has sent it, so there each name of a field counts.
    """
    parts = parts_of(annotation)
    marked = [it for it in parts if _has_mark(it)]
    if any(not it.path for it in marked):
        marked += [it for it in parts if len(it.path) == 1]
    return sorted({name for it in marked for name in (*it.path[-1:], *(it.other_names if in_request else ()))})


def has_unnamed_mark(annotation: Any) -> bool:
    """Tools mask personal data by the name of its field, so a mark needs one."""
    return any(map(_has_mark, parts_of(annotation))) and not personal_fields(annotation)


def _has_mark(part: Part) -> bool:
    kept = part.schema.get("metadata", {}).values()
    return any(isinstance(it, list) and _IsPersonal.__get_pydantic_json_schema__ in it for it in kept)
