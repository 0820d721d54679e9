"""The first argument of a handler, which collects its effects in memory."""

import operator
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from types import MappingProxyType
from typing import Any, Generic, Never
from uuid import UUID, uuid5

from typing_extensions import TypeVar

from ._attempt import Attempt
from ._durations import EXPECTED, duration_of
from ._errors import Reject
from ._events import Event, encode, info, key_of, older_versions

Db = TypeVar("Db")
Publishes = TypeVar("Publishes", bound=Event, contravariant=True, default=Never)


@dataclass(frozen=True)
class Envelope:
    """The delivered CloudEvent. `attributes` has all of it, such as `correlationid`."""

    attributes: Mapping[str, Any]

    @property
    def id(self) -> UUID:
        return UUID(self.attributes["id"])

    @property
    def type(self) -> str:
        """The type as it was published, before any upcast."""
        return str(self.attributes["type"])

    @property
    def key(self) -> str:
        return str(self.attributes["subject"])

    @property
    def time(self) -> datetime:
        return datetime.fromisoformat(self.attributes["time"])

    @property
    def attempt(self) -> int:
        """Counts from 1."""
        return int(self.attributes.get("attempt", 1))


@dataclass(frozen=True)
class Emitter:
    """A handler's stored name, and the events that it may publish."""

    name: str
    publishes: tuple[type[Event], ...]


@dataclass(frozen=True)
class Effect:
    """An effect as the protocol has it, and for tests its event."""

    json: dict[str, Any]
    event: Event | None = None
    due: timedelta | datetime | None = None


class Effects(Generic[Publishes]):
    """The effects of a saga's step or a cron run. `Effects[A | B]` declares that it may publish A and B."""

    def __init__(
        self, emitter: Emitter, seed: UUID, envelope: Envelope | None = None, context: Mapping[str, str] | None = None
    ) -> None:
        self._emitter = emitter
        self._seed = seed
        self._envelope = envelope
        attributes = envelope.attributes if envelope else {}
        self._inherited = {name[3:]: str(it) for name, it in attributes.items() if name.startswith("ctx")}
        self._inherited.update(context or {})
        self._added: dict[str, str] = {}
        self._effects: list[Effect] = []
        self._in_turn: Callable[[Callable[[], None]], None] = operator.call
        """Adds an effect at once, unless the handler has `join_pool`."""
        self._compensates: str | None = None
        self._has_ended = False

    @property
    def envelope(self) -> Envelope:
        """The envelope of the event that is being handled."""
        if self._envelope is None:
            raise RuntimeError(f"{self._emitter.name} handles no event here, so it has no envelope")
        return self._envelope

    @property
    def context(self) -> Mapping[str, str]:
        """The flow's context, such as its tenant."""
        return MappingProxyType(self._inherited | self._added)

    def set_context(self, name: str, value: str) -> None:
        """Adds a value to the context of the events that are published from here on."""
        self._check_running()
        self._added[name] = value

    def derive_id(self, label: str) -> UUID:
        """An id for something new. It is the same at a retry and in a replay, and differs for each `label`."""
        return uuid5(self._seed, label)

    def publish(self, event: Publishes) -> None:
        """Publishes `event` if the handler succeeds. It is a plain function, so do not `await` it."""
        self._add(Effect({"do": "publish", **self._encode(event)}, event))

    def publish_if(self, condition: bool, event: Publishes) -> None:
        """Publishes `event` if `condition` is true."""
        if condition:
            self.publish(event)

    def publish_all(self, events: Iterable[Publishes]) -> None:
        """Publishes each of `events`, in order."""
        for event in events:
            self.publish(event)

    def start_flow(self, event: Publishes) -> None:
        """Publishes `event` as the first of a flow of its own, which has its key. The tools link the two flows."""
        self._add(Effect({"do": "publish", **self._encode(event), "starts_flow": True}, event))

    def schedule(self, event: Publishes, due: timedelta | str | datetime) -> None:
        """Publishes `event` after a delay, such as `"15m"`, or at a time that has a time zone."""
        when: dict[str, Any]
        if (delay := duration_of(due)) is not None:
            due = delay
            when = {"delay_ms": max(0, -(-delay // timedelta(milliseconds=1)))}
        elif isinstance(due, datetime) and due.utcoffset() is not None:
            when = {"due_at": due.isoformat()}
        else:
            raise Reject(f"{self._emitter.name} scheduled for {due!r}: pass a datetime with a time zone, {EXPECTED}")
        self._add(Effect({"do": "schedule", **self._encode(event), **when}, event, due))

    def cancel_scheduled(self, event: type[Event], key: str | int | UUID) -> None:
        """Cancels the scheduled events of this name and key. One may be on its way already."""
        self._add(Effect({"do": "cancel", "event": info(event).qualified_name, "key": str(key)}))

    def compensates(self, action: str) -> None:
        """Counts a saga's step as this compensation in the metrics."""
        self._check_running()
        self._compensates = action

    def _encode(self, event: Event) -> dict[str, Any]:
        if type(event) not in self._emitter.publishes:
            if isinstance(event, type):
                raise Reject(f"{self._emitter.name} published the class {event.__name__}: publish an instance of it")
            declared = " | ".join(it.__name__ for it in (*self._emitter.publishes, type(event)))
            raise Reject(
                f"{self._emitter.name} published {type(event).__name__}, which it does not declare: "
                f"annotate it with {type(self).__name__}[{declared}]"
            )
        encoded = _version(event)
        encoded["key_field"] = info(type(event)).key
        encoded["key"] = key_of(encoded["data"], encoded["key_field"])
        if "entry" in info(type(event)).outcome:
            encoded["is_entry"] = True
        if older := older_versions(event):
            encoded["older"] = [_version(it) for it in older]
        if self._added:
            encoded["context"] = dict(self._added)
        return encoded

    def _add(self, effect: Effect) -> None:
        self._check_running()
        self._in_turn(partial(self._effects.append, effect))

    def _check_running(self) -> None:
        if self._has_ended:
            raise RuntimeError(f"{self._emitter.name} has ended, so this would be lost: do it before it returns")

    def _end(self) -> list[dict[str, Any]]:
        self._has_ended = True
        return [effect.json for effect in self._effects]


class Tx(Effects[Publishes], Generic[Db, Publishes]):
    """A transaction: the claim, the writes through `db` and the events are one commit.

    Import `Tx` from your adapter's module, which fills in the type of `db`. `Tx[A | B]` declares that the handler may
    publish A and B, and a bare `Tx` that it publishes nothing.

    The library commits, and a handler cannot commit its claim without its events:

    - `commit()` on SQLAlchemy's session only flushes, and `begin()` opens a savepoint. psycopg, Django or PostgreSQL
      refuses any other commit, even in SQL, and the attempt fails.
    - If you roll back, or swallow a database error, the attempt fails.
    - You can roll back a savepoint: `tx.db.transaction()`, `begin_nested()`, `atomic()`, or one in SQL. The handler
      goes on, without the events that it has published, scheduled or cancelled since the savepoint.
    - Once the handler has ended, `db`, its cursors and `publish` raise an error. That stops a task or a thread that you
      leave behind, as `asyncio.gather` does when one branch fails.

    These writes are outside the guarantee:

    - Writes on a connection that is not from the adapter's pool, or on the driver's own connection beneath an ORM.
    - Writes after a `ROLLBACK` in SQL that the handler then commits itself.
    - Writes of Django's models in a thread that lacks the handler's context variables, or after the handler has ended.
    """

    def __init__(
        self,
        db: Db,
        emitter: Emitter,
        seed: UUID,
        envelope: Envelope | None = None,
        context: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(emitter, seed, envelope, context)
        self.db = db
        self._flow: str | None = None

    def continue_flow(self, key: str | int | UUID) -> None:
        """Puts this request's events into the flow that began with `key`, or has that id, as a webhook's answer needs.

        The events get that flow's context. If the service knows several flows with this key, and no field of the event
        shows which is meant, the request fails. Put the kind before the key then, as in `"order 1"`.

        It is for operations and named publishers: a delivery is in the flow of its event.
        """
        self._check_running()
        self._flow = str(key)


class Call(Effects[Publishes]):
    """An outside call, which has no transaction. `Call[A | B]` declares that it may publish A and B."""

    _attempt = Attempt("the call")

    @property
    def idempotency_key(self) -> str:
        """The same at every attempt. Send it to the other system, because a call can repeat."""
        return str(self._seed)

    def seconds_left(self) -> float:
        """The time until this attempt's `timeout`. Pass it as the timeout of each request to the other system.

        Nothing can stop a blocking function, so one that has timed out would go on, even after the call has given up.
        This raises `TimeoutError` once the time is up or the sidecar has hung up, so that no further request begins.
        """
        return self._attempt.seconds_left()


@dataclass(frozen=True)
class GaveUp:
    """A call that gave up. Any of its attempts may have taken effect in the other system."""

    idempotency_key: str
    """The key that every attempt has sent. Use it to void or look up the call."""
    error: str
    """Why it gave up, as one line that is fit for an event: the reason of a `Reject`, or else the error's class."""


def _version(event: Event) -> dict[str, Any]:
    declared = info(type(event))
    return {"type": declared.type, "revision": declared.revision, "data": encode(event)}
