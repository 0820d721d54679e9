"""Writes a value as JSON that its type reads back equal, or refuses it."""

import copy
import dataclasses
import json
from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import cache
from typing import Any

from pydantic import BaseModel, TypeAdapter, ValidationError
from pydantic_core import ErrorDetails, PydanticSerializationError

from ._errors import Reject

Path = tuple[Any, ...]

_CONVERT = (
    "declare the value's own type, give it one `alias` for both directions, and convert in the handler, "
    "since a validator runs again when the value is read"
)


class Altered(Reject):
    """A value would not read back equal."""

    def __init__(self, what: str, path: Path, detail: str) -> None:
        self.field = ".".join(map(str, path))
        self.detail = detail
        super().__init__(f"{what}: `{self.field}` {detail}" if path else f"{what} {detail}")


@cache
def adapter_of(model: type[BaseModel]) -> TypeAdapter[Any]:
    return TypeAdapter(model)


def to_stored(adapter: TypeAdapter[Any], value: Any, what: str) -> Any:
    """The JSON of a saga's state or of a call's result."""
    return _checked(adapter, value, _dump(adapter, value, what), what, is_body=False)


def to_body(adapter: TypeAdapter[Any], value: Any, what: str) -> Any:
    """The body of an event, in which a field that is `None` is missing."""
    return _checked(adapter, value, _without_nulls(_dump(adapter, value, what), what), what, is_body=True)


def from_body(adapter: TypeAdapter[Any], body: Any) -> Any:
    """Reads the body of an event. A field without a default gets the `None` that was left out."""
    try:
        return adapter.validate_json(json.dumps(body))
    except ValidationError as error:
        filled = copy.deepcopy(body)
        missing = [(_parent(filled, it), it["loc"][-1]) for it in error.errors() if it["type"] == "missing"]
        for parent, name in missing:
            if isinstance(parent, dict):
                parent.setdefault(name, None)
        try:
            return adapter.validate_json(json.dumps(filled))
        except ValidationError:
            raise error from None


def _parent(value: Any, fault: ErrorDetails) -> Any:
    """The object that lacks a field. The fault's path also has the names of the members of unions."""
    for name in fault["loc"][:-1]:
        if value != fault["input"] and name in dict(_entries(value)):
            value = value[name]
    return value


def _entries(value: Any) -> Iterable[tuple[Any, Any]]:
    return value.items() if isinstance(value, Mapping) else enumerate(value) if isinstance(value, list | tuple) else ()


def _dump(adapter: TypeAdapter[Any], value: Any, what: str) -> Any:
    try:
        return json.loads(adapter.dump_json(value, by_alias=True, warnings=False))
    except PydanticSerializationError as error:
        raise Altered(what, (), f"cannot be written as JSON: {error}") from None


def _without_nulls(value: Any, what: str, path: Path = ()) -> Any:
    if value is None:
        raise Altered(what, path, "is None, which an event cannot hold in a list: leave it out")
    if isinstance(value, dict):
        return {name: _without_nulls(it, what, (*path, name)) for name, it in value.items() if it is not None}
    if isinstance(value, list):
        return [_without_nulls(it, what, (*path, index)) for index, it in enumerate(value)]
    return value


def _checked(adapter: TypeAdapter[Any], value: Any, written: Any, what: str, *, is_body: bool) -> Any:
    try:
        read = from_body(adapter, written) if is_body else adapter.validate_json(json.dumps(written))
    except ValidationError as error:
        fault = error.errors()[0]
        raise Altered(what, fault["loc"], f"would not fit its type as JSON ({fault['msg']}): {_CONVERT}") from None
    if (difference := _difference(value, read)) and not _is_respelled(adapter, value, read, what):
        raise Altered(what, *difference)
    return written


def _is_respelled(adapter: TypeAdapter[Any], value: Any, read: Any, what: str) -> bool:
    """Whether `value` only has other spellings that its type takes, such as a `str` that was assigned to a `UUID`."""
    try:
        declared = adapter.validate_python(dict(value) if isinstance(value, BaseModel) else value, by_name=True)
    except ValidationError:
        return False
    return not _difference(declared, read) and _dump(adapter, value, what) == _dump(adapter, read, what)


def _difference(written: Any, read: Any, path: Path = ()) -> tuple[Path, str] | None:
    """The first part of `written` that differs in `read`, and how."""
    if written == read:
        return None
    if written is None:
        return path, "needs None as its default, or none: None reads back as the default"
    # Python takes a time in the hour that a change of the clocks repeats for unequal to any time of another zone.
    if isinstance(written, datetime) and isinstance(read, datetime) and written.isoformat() == read.isoformat():
        return None
    before, after = _contents(written), _contents(read)
    if before is None or after is None or not isinstance(written, type(read)) or after.keys() - before.keys():
        return path, f"would read back as another value: {_CONVERT}"
    for name, value in before.items():
        if name in after:
            if difference := _difference(value, after[name], (*path, name)):
                return difference
        elif value is not None:
            return (*path, name), "would be dropped: declare the value's own type, and not a base of it"
        elif isinstance(written, Mapping):
            return (*path, name), "is None, which an event cannot hold in a dict: leave it out"
    return None


def _contents(value: Any) -> dict[Any, Any] | None:
    """The parts of a value by which it is compared. A model's private attributes and cached properties are none."""
    if isinstance(value, BaseModel):
        return {name: vars(value).get(name) for name in type(value).model_fields} | (value.model_extra or {})
    if dataclasses.is_dataclass(value):
        return {it.name: getattr(value, it.name, None) for it in dataclasses.fields(value)}
    if isinstance(value, Mapping | list | tuple):
        return dict(_entries(value))
    has_own_equality = any("__eq__" in vars(base) for base in type(value).__mro__[:-1])
    return None if has_own_equality else getattr(value, "__dict__", None)
