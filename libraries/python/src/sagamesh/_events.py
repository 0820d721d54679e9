"""Events: their declaration, their versions and their JSON."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from types import NoneType
from typing import Any, ClassVar, TypeVar, cast

from pydantic import BaseModel, ConfigDict, ValidationError

from ._annotations import hints, members, snake_case
from ._errors import DeclarationError, Reject, summary
from ._personal import is_personal
from ._stored import adapter_of, from_body, to_body

Conversion = TypeVar("Conversion", bound=Callable[[Any], "Event"])

_NAME = re.compile(r"[a-z][a-z0-9_]{0,31}")
_KEY = re.compile(r"[!#$&-~]{1,128}")


class Model(BaseModel):
    """The base of an object inside an event. A docstring below a field is its description in the schema."""

    model_config = ConfigDict(
        use_attribute_docstrings=True, validate_by_name=True, serialize_by_alias=True, protected_namespaces=()
    )


@dataclass
class EventInfo:
    """The declaration of one major version of an event."""

    service: str
    name: str
    major: int
    revision: int
    key: str
    outcome: list[str]
    undone_by: str | None
    marks: frozenset[str] = frozenset()
    upcasts: dict[type["Event"], Callable[[Any], "Event"]] = field(default_factory=dict)
    downcasts: dict[type["Event"], Callable[[Any], "Event"]] = field(default_factory=dict)

    @property
    def qualified_name(self) -> str:
        return f"{self.service}.{self.name}"

    @property
    def type(self) -> str:
        return f"{self.qualified_name}.v{self.major}"


class Event(Model):
    """The base of an event: `class OrderPlaced(Event, service="orders", key="order_id")`.

    A subclass without `service` is no event itself, and passes its fields and its `key` on to others.

    Events are frozen, and are checked again when you publish them. A value has to read back equal to what you wrote, or
    it is refused. These rules follow from that:

    - A validator runs again when the value is read, so convert units in the handler. This also holds for a saga's state
      and a call's result.
    - Events hold no nulls. A field that may be `None` needs the default `= None`, and a list or a dict cannot hold
      `None`.
    - Use `AwareDatetime` for a time, and derive a nested object from `Model`.

    Give the event a docstring and each field a description, and use `int` or `Decimal` in place of `float`.
    `meshctl check` warns of a missing description, and fails on a float.
    """

    model_config = ConfigDict(frozen=True)

    __event__: ClassVar[EventInfo | None] = None
    __event_key__: ClassVar[str] = ""

    def __init_subclass__(
        cls,
        *,
        service: str | None = None,
        key: str | None = None,
        name: str | None = None,
        major: int = 1,
        revision: int = 1,
        entry: bool = False,
        end: bool = False,
        failure: bool = False,
        undo: bool = False,
        undone_by: "str | type[Event] | None" = None,
        rests: bool = False,
        after_end: bool = False,
        offered: bool = False,
    ) -> None:
        """Declares the event.

        @public

        Args:
            service: The service that publishes it.
            key: The required field that orders it: events with one key are handled one after the other. Its value has
                1 to 128 visible ASCII characters, without `%` and `"`. The default is the base class's key.
            name: Its name in subjects. The default is the class's in snake case, without an ending such as `V2`.
                Set the name before you rename the class.
            major: Its major version. A breaking change is a new class with the next `major`: see `upcast`.
            revision: Counts the compatible changes within a major version, such as a new optional field.
            entry: It begins a flow.
            end: It ends a flow.
            failure: Its flow can no longer succeed.
            undo: It undoes an effect.
            undone_by: It reports an effect, and this event has to follow if the flow fails.
            rests: Its flow rests here until someone outside acts, such as a webhook or a person.
            after_end: It is expected after its flow has ended, as a refund or a reopening is.
            offered: An operator may publish it.
        """
        super().__init_subclass__()
        cls.__event__ = None
        cls.__event_key__ = key or cls.__event_key__
        if service is None:
            return
        name = name or snake_case(re.sub(r"V\d+$", "", cls.__name__))
        check_name(service, f"{cls.__name__}: the service")
        check_name(name, f"{cls.__name__}: the name")
        if rests and end:
            remedy = "remove `rests`, and mark the events that may follow with `after_end`"
            raise DeclarationError(f"{cls.__name__}: a flow that has ended waits for nobody: {remedy}")
        if isinstance(undone_by, type):
            undone_by = info(undone_by).qualified_name
        elif undone_by and "." not in undone_by:
            undone_by = f"{service}.{snake_case(undone_by)}"
        roles = {"entry": entry, "effect": undone_by, "failure": failure, "undo": undo, "end": end}
        outcome = [role for role, is_set in roles.items() if is_set] or ["note"]
        given = {"rests": rests, "after_end": after_end, "offered": offered}
        marks = frozenset(mark for mark, is_set in given.items() if is_set)
        cls.__event__ = EventInfo(service, name, major, revision, cls.__event_key__, outcome, undone_by, marks)

    @classmethod
    def __pydantic_init_subclass__(cls, **options: Any) -> None:
        """Checks the declaration against the fields, which Pydantic has collected by now."""
        if cls.__event__ is None:
            return
        key = cls.__event__.key = key_field(cls, cls.__event_key__)
        for name, declared in cls.model_fields.items():
            is_key = key == (declared.serialization_alias or name)
            if is_key and any(map(is_personal, [declared.annotation, *declared.metadata])):
                raise DeclarationError(
                    f"{cls.__name__}.{key} is the key, which every tool shows, so it cannot be Personal"
                )
            if NoneType in members(declared.annotation) and declared.default is not None:
                raise DeclarationError(
                    f"{cls.__name__}.{name} needs `= None`: an event leaves out a field that is None"
                )


def check_name(name: str, subject: str) -> None:
    if not _NAME.fullmatch(name):
        raise DeclarationError(f"{subject} {name!r} must be at most 32 lower-case letters, digits and _, from a letter")


def info(event: Any) -> EventInfo:
    if not (isinstance(event, type) and issubclass(event, Event)):
        raise DeclarationError(f"{getattr(event, '__name__', event)} is no event: an event is a subclass of Event")
    if event.__event__ is None:
        raise DeclarationError(
            f'{event.__name__} names no publisher: write `class {event.__name__}(..., service="...")`'
        )
    return event.__event__


def key_field(event: type[Event], key: str) -> str:
    """The JSON name of the required field `key`, which may be given by that name or by its attribute's."""
    required = {name: it.serialization_alias or name for name, it in event.model_fields.items() if it.is_required()}
    if key in required or key in required.values():
        return required.get(key, key)
    given = f"the key {key!r} is not" if key else "add `key=`, with"
    raise DeclarationError(f"{event.__name__}: {given} one of its required fields ({', '.join(required)})")


def upcast(function: Conversion) -> Conversion:
    """Lets the consumers of the version that `function` returns take the older one that it gets. It must be pure.

    Upcasts chain across several versions, as downcasts do. Both also work on generated events.
    """
    older, newer = _versions(function)
    if info(older).major >= info(newer).major:
        raise DeclarationError(f"{function.__qualname__}: an upcast takes an older major version than it returns")
    info(newer).upcasts[older] = function
    return function


def downcast(function: Conversion) -> Conversion:
    """Dual-publishes: each event of the version that `function` takes also appears as the older one that it returns."""
    newer, older = _versions(function)
    if info(older).major >= info(newer).major:
        raise DeclarationError(f"{function.__qualname__}: a downcast takes a newer major version than it returns")
    info(newer).downcasts[older] = function
    return function


def _versions(function: Callable[[Any], Event]) -> list[type[Event]]:
    versions = list(hints(function).values())
    if len(versions) != 2 or len({info(version).qualified_name for version in versions}) != 1:
        raise DeclarationError(f"{function.__qualname__}: annotate its parameter and result with versions of one event")
    return versions


def published_versions(event: type[Event]) -> Iterator[type[Event]]:
    yield event
    for older in info(event).downcasts:
        yield from published_versions(older)


def consumed_versions(event: type[Event]) -> Iterator[type[Event]]:
    yield event
    for older in info(event).upcasts:
        yield from consumed_versions(older)


def older_versions(event: Event) -> list[Event]:
    """The versions that are published along with `event`, oldest first."""
    direct = [convert(event) for convert in info(type(event)).downcasts.values()]
    by_major = {info(type(it)).major: it for older in direct for it in [*older_versions(older), older]}
    return [by_major[major] for major in sorted(by_major)]


def encode(event: Event) -> dict[str, Any]:
    """The body of `event`. It is read back first, which also finds what `model_copy` has let in unchecked."""
    body: dict[str, Any] = to_body(adapter_of(type(event)), event, f"the new {info(type(event)).type}")
    return body


def decode(event: type[Event], event_type: str, body: Any) -> Event:
    """Reads a body of `event_type`, and upcasts it to `event`."""
    if event_type == info(event).type:
        try:
            return cast(Event, from_body(adapter_of(event), body))
        except ValidationError as error:
            raise Reject(f"the body of {event_type} does not fit {event.__name__}: {summary(error)}") from None
    for older, convert in info(event).upcasts.items():
        if any(info(version).type == event_type for version in consumed_versions(older)):
            read = decode(older, event_type, body)
            try:
                return convert(read)
            except Exception as error:
                reason = summary(error) if isinstance(error, ValidationError) else repr(error)
                raise Reject(f"the upcast {convert.__qualname__} failed: {reason}") from error
    raise Reject(f"{event.__name__} is {info(event).type}, and has no upcast from {event_type}")


def key_of(body: dict[str, Any], name: str) -> str:
    key = body.get(name)
    if not isinstance(key, str | int) or not _KEY.fullmatch(str(key)):
        remedy = "key the event by a field that holds the id in hex, or its hash"
        raise BadKey(f'the key `{name}` must be 1 to 128 visible ASCII characters without % and "; {remedy}')
    return str(key)


class BadKey(Reject):
    """The value of a key field cannot be a key. In an operation, the client has usually chosen it."""
