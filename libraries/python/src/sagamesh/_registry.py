"""The declarations of a service, and their description for `meshctl sync`."""

import re
import sys
from asyncio import AbstractEventLoop
from collections.abc import Iterable
from dataclasses import replace
from datetime import timedelta
from importlib import import_module
from types import ModuleType
from typing import Any, Generic
from weakref import WeakKeyDictionary

from ._batcher import Batcher
from ._contracts import describe_event, describe_state, describe_types, event_schema, present
from ._database import Database, Db
from ._effects import Emitter
from ._errors import DeclarationError
from ._events import Event, check_name, consumed_versions, info, published_versions
from ._handlers import BATCH_MAX, Consumer, Cron, Operation, Redo, Subscriber, check_batch
from ._hint import Hint
from ._personal import personal_fields
from ._saga import Saga, SagaStep
from ._secrets import Secrets

PROTOCOL = 1
# The release of this library, which `meshctl sync` and `meshctl doctor` compare with the sidecar's.
VERSION = "0.6.0"


class Registry(Generic[Db]):
    """The part of a `Service` that holds its handlers."""

    def __init__(self, name: str, database: Database[Db], events: ModuleType | None, batch: int | None) -> None:
        check_name(name, "the service's name")
        check_batch(batch, name)
        self.name = name
        self.database = database
        self._module = events
        self._batch = batch or BATCH_MAX
        self._emitters: dict[str, Emitter] = {}
        self._redos: list[Redo] = []
        self._flows: list[dict[str, Any]] = []
        self._recordings: dict[str, Secrets] = {}
        self._routes: dict[str, str] = {}
        self._tables: list[dict[str, Any]] = []
        self._batchers: WeakKeyDictionary[AbstractEventLoop, dict[str, Batcher[Any]]] = WeakKeyDictionary()
        self._hint = Hint()
        self._is_mounted = False
        self._is_draining = False

    def _register(self, emitter: Emitter) -> None:
        name = emitter.name
        longest = 68 if isinstance(emitter, SagaStep) else 32
        if not re.fullmatch(r"[a-z0-9_-]+", name) or len(name) > longest:
            raise DeclarationError(f"{name!r}: pass a `name` of at most {longest} lower-case letters, digits, - and _")
        if name in self._emitters:
            raise DeclarationError(f"{self.name} has two handlers named {name}: give one of them another `name`")
        for event in emitter.publishes:
            if info(event).service != self.name:
                owner = info(event).service
                raise DeclarationError(
                    f"{name} of {self.name} cannot publish {event.__name__}, which belongs to {owner}"
                )
        if isinstance(emitter, Operation) and any(it.route == emitter.route for it in self._operations()):
            raise DeclarationError(f"{self.name} has two operations for {emitter.route}")
        if isinstance(emitter, Operation) and self._is_mounted:
            raise DeclarationError(f"{name} would have no route: mount {self.name} after its operations are declared")
        is_call = isinstance(emitter, Subscriber) and emitter.is_call
        if isinstance(emitter, Consumer) and emitter.batch is None and not is_call:
            emitter = replace(emitter, batch=1 if emitter.join_pool else self._batch)
        self._emitters[name] = emitter
        watch_sqlalchemy()

    def _operations(self) -> list[Operation]:
        return [it for it in self._emitters.values() if isinstance(it, Operation)]

    def describe(self) -> dict[str, Any]:
        """The description from which `meshctl sync` writes the schemas and the sidecar's settings."""
        emitters = self._emitters.values()
        sagas: dict[type[Saga], list[SagaStep]] = {}
        for step in emitters:
            if isinstance(step, SagaStep):
                sagas.setdefault(step.saga, []).append(step)
        return present(
            protocol=PROTOCOL,
            library=VERSION,
            service=self.name,
            events=[describe_event(event) for event in self._published()],
            subscribers=[_subscriber(it) for it in emitters if isinstance(it, Subscriber)],
            sagas=[_saga(saga, steps) for saga, steps in sagas.items()],
            states=[describe_state(saga) for saga in sagas],
            operations=[_operation(it) for it in self._operations()],
            crons=[
                _emitter(it, schedule=it.schedule, time_zone=it.time_zone, latest_only=it.latest_only or None)
                for it in emitters
                if isinstance(it, Cron)
            ],
            publishers={it.name: _types(it.publishes) for it in emitters if type(it) is Emitter},
            requests={it.name: offer for it in emitters if type(it) is Emitter and (offer := self._requests(it.name))},
            tables=self._tables,
            flows=self._flows,
            roles=present(
                rests=[info(event).type for event in self._marked("rests")],
                after_end=[info(event).type for event in self._marked("after_end")],
                offered=[_offer(event) for event in self._offered()],
                routes=self._routes,
            ),
            **describe_types(emitters),
        )

    def _requests(self, publisher: str) -> dict[str, Any]:
        """The ways in which a publisher's requests can be repeated, by a replay or after a failover."""
        recording = self._recordings.get(publisher)
        redo = any(it.name == publisher for it in self._redos)
        return present(recorded=recording and True, redo=redo or None, personal=recording and list(recording.personal))

    def _offered(self) -> list[type[Event]]:
        """The events that an operator may publish."""
        return self._marked("offered")

    def _marked(self, mark: str) -> list[type[Event]]:
        """The newest version of each event with this mark. Its marks count for all versions."""
        oldest_first = sorted(self._published(), key=lambda event: info(event).major)
        newest = {info(event).name: event for event in oldest_first}
        return [event for event in newest.values() if mark in info(event).marks]

    def _published(self) -> list[type[Event]]:
        """The versions that handlers publish, and the newest of each other event that is in the module or offered."""
        events = [event for emitter in self._emitters.values() for event in emitter.publishes]
        declared = [it for it in vars(self._module).values() if _is_event(it)] if self._module else []
        consumed = [it.event for it in self._emitters.values() if isinstance(it, Consumer)]
        declared += [event for event in consumed if "offered" in info(event).marks]
        for event in sorted(declared, key=lambda it: -info(it).major):
            if info(event).service == self.name and all(info(it).name != info(event).name for it in events):
                events.append(event)
        by_type: dict[str, type[Event]] = {}
        for version in (version for event in events for version in published_versions(event)):
            if (other := by_type.setdefault(info(version).type, version)) is not version:
                raise DeclarationError(f"{other.__name__} and {version.__name__} are both {info(version).type}")
        return list(by_type.values())


def watch_sqlalchemy() -> bool:
    """Follows the application's sessions with any adapter, and returns whether it has imported SQLAlchemy 2.

    Call it before handlers run, because SQLAlchemy's listeners must not change while they are in use.
    """
    if getattr(sys.modules.get("sqlalchemy"), "__version__", "1.").startswith("1."):
        return False
    import_module("._application_sessions", __package__)
    return True


def _is_event(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, Event) and value.__event__ is not None


def _types(events: Iterable[type[Event]]) -> list[str]:
    return list(dict.fromkeys(info(version).type for event in events for version in published_versions(event)))


def _offer(event: type[Event]) -> dict[str, Any]:
    declared = info(event)
    older = sorted({info(version).major for version in published_versions(event)} - {declared.major})
    return {"event": declared.type, "key": declared.key, "revision": declared.revision, "older_majors": older}


def _emitter(emitter: Emitter, **fields: Any) -> dict[str, Any]:
    return present(name=emitter.name, publishes=_types(emitter.publishes), **fields)


def _consumer(consumer: Consumer, **fields: Any) -> dict[str, Any]:
    for name, value in {**fields, **consumer.options}.items():
        fields[name] = f"{value // timedelta(milliseconds=1)}ms" if isinstance(value, timedelta) else value
    event = info(consumer.event)
    older = sorted({info(version).major for version in consumed_versions(consumer.event)} - {event.major})
    return _emitter(consumer, event=event.type, older_majors=older, reads=event_schema(consumer.event), **fields)


def _subscriber(it: Subscriber) -> dict[str, Any]:
    mode = "reply" if it.is_call else "claim"
    reset = True if it.reset else None
    personal = personal_fields(it.record.result.annotation) if it.record else []
    return _consumer(
        it,
        mode=mode,
        batch=it.batch,
        read_model=it.read_model,
        reset=reset,
        personal=personal,
        give_up=True if it.give_up else None,
        give_up_after=it.give_up_after,
    )


def _saga(saga: type[Saga], steps: list[SagaStep]) -> dict[str, Any]:
    declared = saga.__saga__
    described = [
        _consumer(it, key=it.key, transaction=it.has_transaction or None, batch=None if it.batch == 1 else it.batch)
        for it in steps
    ]
    # A state's field is also personal if it is named like a personal field of a consumed event.
    personal = [name for model in [saga, *(it.event for it in steps)] for name in personal_fields(model)]
    return present(name=declared.name, version=declared.version, personal=[*dict.fromkeys(personal)], steps=described)


def _operation(it: Operation) -> dict[str, Any]:
    fields = {"personal": it.secrets.personal, "secret": it.secrets.secret}
    return _emitter(it, route=it.route, recorded=it.recorded, only_publishes=it.only_publishes, **fields)
