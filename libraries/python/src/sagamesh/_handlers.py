"""The handlers of a service, as read from their functions."""

import inspect
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cached_property
from threading import Semaphore
from typing import Any, TypedDict, get_args, get_origin

from pydantic import TypeAdapter

from ._annotations import members, parameters
from ._durations import required_duration
from ._effects import Effects, Emitter, GaveUp, Tx
from ._errors import DeclarationError
from ._events import Event, info
from ._http import Request
from ._lock_waits import LockWaits
from ._personal import is_personal, personal_fields
from ._secrets import BODY, Secrets, secret_fields

PLACEHOLDER = re.compile(r"\{(\w+)\}")
_ROUTE = re.compile(r"(POST|PUT|PATCH|DELETE) (/[^\s?{}<>]*(?:\{\w+\}[^\s?{}<>]*)*)")

# Outcomes are polled, and must leave connections for the work that they wait for.
_OUTCOME_READS_MAX = 2
BATCH_MAX = 256


class Options(TypedDict, total=False):
    """The settings of a subscriber, an outside call or a step. A duration may be text, such as `"250ms"`."""

    attempts: int
    """The number of attempts before the event becomes a dead letter. The default is 10."""
    backoff: timedelta | str
    """The first delay between attempts. The default is 250 ms."""
    backoff_max: timedelta | str
    """The longest delay between attempts. The default is a minute."""
    timeout: timedelta | str
    """The time for one attempt. The default is 30 seconds.

    After that the transaction is rolled back, and the pool gets a new connection. An async handler is cancelled, and a
    blocking handler fails at its next statement. A blocking call keeps its thread until it returns, while other work
    gets new threads. With 512 such threads the program is no longer live, so give your HTTP client a timeout too:
    `call.seconds_left()`.
    """
    concurrency: int
    """The most deliveries in flight on each replica, each for a different key. The default is 16."""
    rate_limit: str
    """How often the handler may start, across replicas, such as `"50/s"`, `"30/min"` or `"100/h"`."""
    fair_among: str
    """A value of the context to be fair among, such as `"tenant"`."""
    rate_for_each: str
    """A rate for each of its values, such as `"10/s"`."""
    at_most_per_key: int
    """The most events that the handler publishes for one key. Set it to bound a cycle of events."""
    recurring: bool
    """The cycle that it is part of is meant to go on."""


@dataclass(frozen=True)
class Handler(Emitter):
    function: Callable[..., Any]
    join_pool: bool = field(default=False, kw_only=True)


@dataclass
class Alone:
    """What the earlier batches of a handler have shown."""

    why: str | None = None
    """How it could tell a shared transaction from its own, if it could."""


@dataclass(frozen=True, kw_only=True)
class Batchable(Handler):
    """A handler of which up to `batch` runs can share a transaction."""

    batch: int | None = None
    alone: Alone = field(default_factory=Alone, compare=False)

    def __post_init__(self) -> None:
        check_batch(self.batch, self.name)
        if self.join_pool:
            if (self.batch or 1) > 1:
                raise DeclarationError(f"{self.name}: a handler with `join_pool` is never batched, so remove `batch`")
            # The sidecar of a previous build may still send a batch.
            self.alone.why = "it sets `join_pool`"


@dataclass(frozen=True)
class Consumer(Batchable):
    event: type[Event]
    options: Options

    def __post_init__(self) -> None:
        super().__post_init__()
        if unknown := sorted(self.options.keys() - Options.__annotations__.keys()):
            known = ", ".join(Options.__annotations__)
            hint = "the annotation of its first parameter declares its events" if "publishes" in unknown else known
            raise DeclarationError(f"{self.function.__qualname__}: there is no option `{unknown[0]}` ({hint})")
        for name in ("backoff", "backoff_max", "timeout"):
            self._check_duration(name, self.options.get(name))

    def _check_duration(self, name: str, value: object) -> None:
        """`meshctl sync` judges a text, since it also knows the limits."""
        if not isinstance(value, str | None):
            required_duration(value, f"{self.function.__qualname__}: `{name}`", DeclarationError)


@dataclass(frozen=True)
class Parameter:
    name: str
    annotation: Any
    adapter: TypeAdapter[Any]


@dataclass(frozen=True)
class Record:
    """The function that writes a call's result in a transaction, and its parameter for that result."""

    function: Callable[..., Any]
    result: Parameter


@dataclass(frozen=True)
class Subscriber(Consumer):
    is_call: bool = False
    read_model: str | None = None
    reset: Callable[..., Any] | None = None
    record: Record | None = None
    give_up: Callable[..., Any] | None = None
    give_up_after: timedelta | str | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        self._check_duration("give_up_after", self.give_up_after)


@dataclass(frozen=True)
class Redo(Handler):
    """Repeats a lost request whose first event was `event`. It has the name and events of that request's handler."""

    event: type[Event]
    operation: "Operation | None"
    """A named publisher has none, and no reply."""


@dataclass(frozen=True)
class Cron(Handler):
    schedule: str
    time_zone: str
    latest_only: bool


@dataclass(frozen=True)
class Operation(Batchable):
    method: str
    path: str
    path_parameters: list[Parameter]
    body: Parameter | None
    context: Callable[[Request], Mapping[str, str]] | None
    outcome: Callable[..., Any] | None
    only_publishes: bool
    recorded: bool
    wait_seconds: float
    user: Callable[[Request], object] | None
    declared: Secrets
    """The options `personal` and `secret`."""
    outcome_reads: Semaphore = field(default_factory=lambda: Semaphore(_OUTCOME_READS_MAX))
    lock_waits: LockWaits = field(default_factory=LockWaits)

    @property
    def route(self) -> str:
        return f"{self.method} {self.path}"

    @cached_property
    def secrets(self) -> Secrets:
        """The personal and the secret fields of its requests, by their options and by their types."""
        personal = [*self.declared.personal, *(it.name for it in self.path_parameters if is_personal(it.annotation))]
        secret = list(self.declared.secret)
        for parameter in self.path_parameters:
            secret += secret_fields(parameter.annotation, parameter.name)
        if self.body:
            personal = personal_fields(self.body.annotation, in_request=True) + personal
            secret += secret_fields(self.body.annotation, BODY)
        return Secrets(personal, secret)

    @cached_property
    def path_pattern(self) -> re.Pattern[str]:
        """Matches a percent-encoded path, with a group for each of `path_parameters`."""
        return re.compile("([^/]+)".join(map(re.escape, PLACEHOLDER.split(self.path)[::2])))

    @property
    def summary(self) -> str | None:
        return inspect.getdoc(self.function)


def check_batch(batch: object, owner: str) -> None:
    if batch is not None and (type(batch) is not int or not 1 <= batch <= BATCH_MAX):
        raise DeclarationError(f"{owner}: `batch` is {batch!r}, and must be an integer from 1 to {BATCH_MAX}")


def takes(function: Callable[..., Any], kind: type[Effects[Any]]) -> bool:
    return any((get_origin(annotation) or annotation) is kind for annotation in parameters(function).values())


def signature(
    function: Callable[..., Any], first: type[Effects[Any]], *, is_method: bool = False
) -> tuple[tuple[type[Event], ...], dict[str, Any]]:
    """The events that `function` declares with its parameter of the type `first`, and the parameters after that."""
    (_, annotation), *others = list(parameters(function).items())[int(is_method) :] or [("", None)]
    if (get_origin(annotation) or annotation) is not first:
        name = first.__name__
        raise DeclarationError(
            f"{function.__qualname__}: annotate its first parameter with `{name}[A | B]` for the events A and B that "
            f"it may publish, or with `{name}` for none"
        )
    arguments = get_args(annotation)
    if first is Tx and arguments and all(hasattr(it, "__event__") for it in members(arguments[0])):
        raise DeclarationError(f"{function.__qualname__}: import Tx from your adapter, such as sagamesh.psycopg")
    # The events follow the connection's type. Not every Python fills in their default, so `Tx[Db]` may end there.
    declared = arguments[1:] if first is Tx else arguments
    return events_in(function, declared[0]) if declared else (), dict(others)


def consumed(function: Callable[..., Any], others: dict[str, Any]) -> tuple[type[Event], ...]:
    if len(others) != 1 or None in others.values():
        raise DeclarationError(f"{function.__qualname__}: give it one more parameter, annotated with its event")
    return events_in(function, *others.values())


def record_of(function: Callable[..., Any], event: type[Event]) -> tuple[tuple[type[Event], ...], Record]:
    """The events that the function `(tx, event, result)` declares, and its `Record`."""
    publishes, others = signature(function, Tx)
    match list(others.items()):
        case [(_, given), (name, result)] if given is event and result is not None:
            return publishes, Record(function, Parameter(name, result, TypeAdapter(result)))
    raise DeclarationError(
        f"{function.__qualname__}: after `tx`, give it one parameter annotated with {event.__name__}, and one with the "
        "type that the call returns"
    )


def events_of_give_up(function: Callable[..., Any], event: type[Event]) -> tuple[type[Event], ...]:
    """The events that the function `(tx, event, gave_up)` declares."""
    publishes, others = signature(function, Tx)
    if list(others.values()) != [event, GaveUp]:
        raise DeclarationError(
            f"{function.__qualname__}: after `tx`, give it one parameter annotated with {event.__name__}, and one with "
            "GaveUp"
        )
    return publishes


def events_in(function: Callable[..., Any], annotation: Any) -> tuple[type[Event], ...]:
    try:
        return tuple(event for event in members(annotation) if info(event))
    except DeclarationError as error:
        raise DeclarationError(f"{function.__qualname__}: {error}") from None


def route_of(
    function: Callable[..., Any], route: str, others: dict[str, Any]
) -> tuple[str, str, list[Parameter], Parameter | None]:
    """The method, the path, the path's parameters and the body of an operation."""
    where = function.__qualname__
    parsed = _ROUTE.fullmatch(route)
    if not parsed or parsed[2].startswith("/mesh/"):
        raise DeclarationError(
            f"{where}: {route!r} is no route of an operation: write POST, PUT, PATCH or DELETE and a path outside "
            '/mesh/, such as "POST /trips/{trip_id}/cancel"'
        )
    for name in [*PLACEHOLDER.findall(route), *others]:
        if others.get(name) is None:
            raise DeclarationError(f"{where} needs the parameter `{name}` with an annotation, for {route}")
    typed = {name: Parameter(name, annotation, TypeAdapter(annotation)) for name, annotation in others.items()}
    in_path = [typed.pop(name) for name in PLACEHOLDER.findall(route)]
    if len(typed) > 1:
        raise DeclarationError(f"{where}: {' and '.join(typed)} are not in {route}, and only one can be the body")
    return parsed[1], parsed[2], in_path, next(iter(typed.values()), None)
