"""Sagas: a typed state for each key, and the steps that change it."""

import inspect
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, TypeVar, Unpack

from pydantic import BaseModel

from ._annotations import dashed
from ._effects import Effects, Tx
from ._errors import DeclarationError
from ._events import Event, info, key_field
from ._handlers import Consumer, Options, consumed, signature, takes

S = TypeVar("S", bound="Saga")
Method = TypeVar("Method", bound=Callable[[Any, Any, Any], Awaitable[None] | None])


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

        @public

        Args:
            name: Its stored name. The default is the class's, in lower case with dashes.
            version: The version of the state. Raise it whenever the fields change.
            key: The field of its events that selects the state, instead of their key.
            upcasts: For each older version, a function from its JSON to that of the next.
        """
        super().__init_subclass__()
        cls.__saga__ = SagaInfo(name or dashed(cls.__name__), version, key, upcasts or {})

    def has_ended(self) -> bool:
        """Override it to end the saga: what it has scheduled is cancelled. Its state stays, for late events."""
        return False


@dataclass(frozen=True)
class SagaStep(Consumer):
    saga: type[Saga]
    key: str | None
    has_transaction: bool


def step(
    name: str | None = None,
    *,
    key: str | None = None,
    batch: int | None = None,
    join_pool: bool = False,
    **options: Unpack[Options],
) -> Callable[[Method], Method]:
    """Marks a method `(self, effects: Effects[...], event: A | B)` as a step. Keep I/O, clocks and chance out of it.

    With `tx: Tx[...]` in place of `effects`, it also runs SQL, in the commit of the new state and its events. The state
    is then locked while the step runs.

    Sort a `set` before you publish for each member. Its order differs between processes, so a replay would differ too.

    Args:
        name: The stored name of a step for one event, instead of `<saga>-on-<event>`.
        key: The field of the event that selects the state.
        batch: The most events that the step gets at once, from 1 to 256. The default is the service's. With a `tx`,
            they share a transaction as a subscriber's do.
        join_pool: Lets the adapter's pool or engine join the step's `tx`, as for a subscriber.
        options: The settings in `Options`, as for a subscriber.
    """
    if callable(name):
        raise DeclarationError("write `@step()`, with parentheses")

    def mark(method: Method) -> Method:
        method.__dict__["__step__"] = (name, key, batch, join_pool, options)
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
    name, key, batch, join_pool, options = method.__dict__["__step__"]
    has_tx = takes(method, Tx)
    if inspect.iscoroutinefunction(method) and not has_tx:
        raise DeclarationError(f"{method.__qualname__}: a step does no I/O, so write `def`; one with a Tx can run SQL")
    if join_pool and not has_tx:
        raise DeclarationError(f"{method.__qualname__}: `join_pool` needs a transaction, so take a `Tx` or remove it")
    publishes, others = signature(method, Tx if has_tx else Effects, is_method=True)
    key = key or saga.__saga__.key
    steps = []
    for event in consumed(method, others):
        common = (name or _name(saga, event), publishes, method, event, options)
        steps.append(SagaStep(*common, saga, key and key_field(event, key), has_tx, batch=batch, join_pool=join_pool))
    return steps


def _name(saga: type[Saga], event: type[Event]) -> str:
    return f"{saga.__saga__.name}-on-{dashed(info(event).name)}"
