"""Sagas: a typed state for each key, and the pure steps that change it."""

import inspect
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, TypeVar, Unpack

from pydantic import BaseModel, ValidationError
from pydantic_core import PydanticSerializationError

from ._annotations import dashed
from ._effects import Effects
from ._errors import DeclarationError, Reject, summary
from ._events import Event, info, key_field
from ._handlers import Consumer, Options, consumed, signature

S = TypeVar("S", bound="Saga")
Method = TypeVar("Method", bound=Callable[[Any, Effects[Any], Any], None])

_STATE_BYTES_MAX = 128 * 1024


@dataclass(frozen=True)
class SagaInfo:
    name: str
    version: int
    key: str | None
    upcasts: Mapping[int, Callable[[Any], Any]]


class Saga(BaseModel):
    """The base of a saga. Its fields are the state of one key, and need defaults. Its steps are marked with `step`."""

    __saga__: ClassVar[SagaInfo]

    def __init_subclass__(
        cls,
        *,
        name: str | None = None,
        version: int = 1,
        key: str | None = None,
        upcasts: Mapping[int, Callable[[Any], Any]] | None = None,
    ) -> None:
        """Declares the saga.

        Args:
            name: Its stored name. The default is the class's, in lower case with dashes.
            version: The version of the state. Raise it whenever the fields change.
            key: The field of its events that selects the state, instead of their key.
            upcasts: For each older version, a function from its JSON to that of the next.
        """
        super().__init_subclass__()
        cls.__saga__ = SagaInfo(name or dashed(cls.__name__), version, key, upcasts or {})

    def has_ended(self) -> bool:
        """Override it to end the saga: what it has scheduled is cancelled, and the state is removed in time."""
        return False


@dataclass(frozen=True)
class SagaStep(Consumer):
    saga: type[Saga]
    key: str | None


def step(name: str | None = None, *, key: str | None = None, **options: Unpack[Options]) -> Callable[[Method], Method]:
    """Marks a method `(self, effects: Effects[...], event: A | B)` as a step. Keep I/O, clocks and chance out of it.

    Args:
        name: The stored name of a step for one event, instead of `<saga>-on-<event>`.
        key: The field of the event that selects the state.
    """
    if callable(name):
        raise DeclarationError("write `@step()`, with parentheses")

    def mark(method: Method) -> Method:
        method.__dict__["__step__"] = (name, key, options)
        return method

    return mark


def steps_of(saga: type[Saga]) -> list[SagaStep]:
    if required := [name for name, declared in saga.model_fields.items() if declared.is_required()]:
        raise DeclarationError(f"{saga.__name__}.{required[0]} needs a default: any step can be the first")
    methods = {name: member for base in reversed(saga.__mro__) for name, member in vars(base).items()}
    steps = [it for method in methods.values() if inspect.isfunction(method) for it in _steps_in(saga, method)]
    if not steps:
        raise DeclarationError(f"{saga.__name__} has no step: mark its methods with `@step()`")
    return steps


def _steps_in(saga: type[Saga], method: Callable[..., Any]) -> list[SagaStep]:
    if "__step__" not in method.__dict__:
        return []
    name, key, options = method.__dict__["__step__"]
    if inspect.iscoroutinefunction(method):
        raise DeclarationError(f"{method.__qualname__}: a step does no I/O, so write `def`; a subscriber can do I/O")
    publishes, others = signature(method, Effects, is_method=True)
    key = key or saga.__saga__.key
    return [
        SagaStep(name or _name(saga, event), publishes, method, event, options, saga, key and key_field(event, key))
        for event in consumed(method, others)
    ]


def _name(saga: type[Saga], event: type[Event]) -> str:
    return f"{saga.__saga__.name}-on-{dashed(info(event).name)}"


def load(saga: type[S], stored: Any, version: int) -> S:
    """Reads a stored state, and upcasts it one version at a time."""
    declared = saga.__saga__
    if version > declared.version:
        # No rejection: a newer replica can take the retry.
        raise RuntimeError(f"the state has version {version}, and this build knows only version {declared.version}")
    for older in range(version, declared.version):
        if older not in declared.upcasts:
            raise Reject(f"the state has version {older}: add `upcasts={{{older}: ...}}` to {saga.__name__}")
        try:
            stored = declared.upcasts[older](stored)
        except Exception as error:
            raise Reject(f"the upcast from version {older} failed: {error!r}") from error
    text = json.dumps(stored)
    try:
        state = saga.model_validate_json(text)
    except ValidationError as error:
        raise Reject(f"the stored state cannot be read: {summary(error)}") from None
    # An upcast may drop fields on purpose. Without one, the saga would forget what it has done.
    if version == declared.version and (field := _dropped(stored, state.model_dump(mode="json", by_alias=True))):
        remedy = f"set `version={version + 1}` and add an upcast"
        raise Reject(f"the stored state has `{'.'.join(field)}`, which this build would drop: {remedy}")
    return state


def _dropped(stored: Any, written: Any) -> list[str]:
    """The path of a field that has a value in `stored`, and is missing in `written`."""
    if isinstance(stored, list) and isinstance(written, list):
        return next(filter(None, map(_dropped, stored, written)), [])
    if isinstance(stored, dict) and isinstance(written, dict):
        for name, value in stored.items():
            if name not in written and value is not None:
                return [name]
            if inner := _dropped(value, written.get(name)):
                return [name, *inner]
    return []


def store(state: Saga) -> Any:
    """The state's JSON. It is read back, so that a bad value fails the step that made it, and not every later one."""
    try:
        text = state.model_dump_json(by_alias=True, warnings=False)
        state.model_validate_json(text)
    except (ValidationError, PydanticSerializationError) as error:
        reason = summary(error) if isinstance(error, ValidationError) else error
        raise Reject(f"the new state cannot be stored as JSON and read back: {reason}") from None
    if (size := len(text.encode())) > _STATE_BYTES_MAX:
        raise Reject(f"the new state has {size} bytes, and the limit is {_STATE_BYTES_MAX}")
    return json.loads(text)
