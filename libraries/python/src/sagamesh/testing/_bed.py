"""Runs a service's handlers on a real PostgreSQL."""

import asyncio
import inspect
import json
from collections.abc import Callable, Coroutine, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from threading import Thread
from typing import Any, Self, TypeVar
from uuid import uuid4

from pydantic_core import to_json

from .. import _sidecar
from .._effects import Effect, Effects, Envelope
from .._events import Event, info
from .._handlers import Consumer, Subscriber
from .._http import Problem, Request, Response
from .._operations import Host, Invocation
from .._registry import Registry
from .._routing import matching
from .._saga import SagaStep
from ._deliveries import Published, deliveries, with_ticket

T = TypeVar("T")


@dataclass
class Result(Published):
    """The committed effects of a delivery or a request, and the response to a request."""

    scheduled: list[tuple[Event, timedelta | datetime]] = field(default_factory=list)
    cancelled: list[tuple[str, str]] = field(default_factory=list)
    """The name, such as `trips.trip_expired`, and the key of each cancellation."""
    status: int | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    body: Any = None
    continued_flow: str | None = None
    """The key or id that the operation has passed to `continue_flow`."""

    def _note(self, effects: list[Effect]) -> None:
        for effect in effects:
            if effect.event is None:
                self.cancelled.append((effect.json["event"], effect.json["key"]))
            elif effect.due is None:
                self._note_published(effect, effect.event)
            else:
                self.scheduled.append((effect.event, effect.due))


class Bed:
    """A service on the database at `url`, which has the schema `mesh` and the service's tables, until `close`.

    Its methods block, also for async handlers. Under pytest, the fixture `start_bed` supplies the database.

    The bed has no broker, and delivers no published event onwards. Use `explore` to run whole flows.
    """

    def __init__(self, service: Registry[Any], url: str) -> None:
        self.url = url
        self._service = service
        self._restore = service.database.redirect(url)
        # A loop of its own lets an async test use the bed too.
        self._loop = asyncio.new_event_loop()
        self._thread = Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def deliver(self, event: Event, *, to: str | None = None, context: Mapping[str, str] | None = None) -> Result:
        """Runs the subscribers, outside calls and saga steps of `event`, or the handler named `to`.

        Each has a transaction of its own. A handler's error passes to the test, after the rollback.
        """
        handlers = [it for it in self._service._emitters.values() if isinstance(it, Consumer)]
        consumers = [it for it in handlers if it.name == to] if to else handlers
        return self._deliver(consumers, event, context, f"subscriber named {to}" if to else "subscriber")

    def give_up(self, event: Event, error: str, *, context: Mapping[str, str] | None = None) -> Result:
        """Runs the function `give_up` of each call of `event`, as if its last attempt had failed with `error`."""
        calls = [it for it in self._service._emitters.values() if isinstance(it, Subscriber) and it.give_up]
        return self._deliver(calls, event, context, "call that gives up", error)

    def request(
        self,
        route: str,
        body: Any = None,
        *,
        headers: Mapping[str, str] | None = None,
        context: Mapping[str, str] | None = None,
    ) -> Result:
        """Sends a request such as `"POST /trips/17/cancel"`. An error other than a `Problem` passes to the test.

        Args:
            context: Takes the place of the operation's own `context`, which may need the web framework's request.
        """
        method, _, path = route.partition(" ")
        found = [it for it in matching(self._service, path) if it[0].method == method]
        if not found:
            raise ValueError(f"{self._service.name} has no operation for {route}")
        lower = {"content-type": "application/json"} | {name.lower(): it for name, it in (headers or {}).items()}
        request = Request(lower, to_json(body, by_alias=True))
        invocation = Invocation(self._service, *found[0], request, Host(), context, is_queued=False)
        try:
            response = self._wait(invocation.execute())
        except Problem as problem:
            response = Response.of_problem(problem)
        result = Result(status=response.status, headers=response.headers, body=json.loads(response.body or "null"))
        if tx := invocation.committed:
            result._note(tx._effects)
            result.continued_flow = tx._flow
        return result

    def sql(self, statement: str, parameters: Sequence[Any] | None = None) -> list[tuple[Any, ...]]:
        """Commits a statement with psycopg's placeholders, and returns its rows."""
        import psycopg

        with psycopg.connect(self.url, client_encoding="utf8") as db:
            cursor = db.execute(statement, parameters)
            return cursor.fetchall() if cursor.description is not None else []

    def close(self) -> None:
        self._wait(self._service.database.close())
        self._restore()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _deliver(
        self,
        consumers: Sequence[Consumer],
        event: Event,
        context: Mapping[str, str] | None,
        wanted: str,
        last_error: str | None = None,
    ) -> Result:
        found = deliveries(consumers, event, uuid4(), datetime.now(UTC), context or {})
        if not found:
            raise ValueError(f"{self._service.name} has no {wanted} for {info(type(event)).type}")
        result = Result()
        for consumer, _, envelope in found:
            result._note(self._handle(consumer, envelope, last_error))
        return result

    def _handle(self, consumer: Consumer, envelope: Envelope, last_error: str | None) -> list[Effect]:
        """Makes the sidecar's requests for one delivery, and returns its effects once they are committed."""
        given: list[Effects[Any]] = []
        service = copy(self._service)
        service._emitters = {consumer.name: _watched(consumer, given)}

        def post(kind: str, body: Mapping[str, Any]) -> Response:
            request = Request({"webhook-id": str(envelope.id)}, b"")
            return self._wait(_sidecar.dispatch(service, kind, consumer.name, body, request, Host()))

        claimable = with_ticket(self._service, consumer, envelope)
        if last_error is not None:
            post("giveups", {"event": claimable, "idempotency_key": str(envelope.id), "error": last_error})
        elif isinstance(consumer, Subscriber) and consumer.is_call:
            answer = json.loads(post("subscribers", envelope.attributes).body)
            if consumer.record:
                post("results", {"event": claimable, **answer})
        else:
            post("subscribers", claimable)
        return given[-1]._effects


def _watched(consumer: Consumer, given: list[Effects[Any]]) -> Consumer:
    """The handler, noting each `tx` or `call` that it is given."""

    def watch(function: Callable[..., Any]) -> Callable[..., Any]:
        def noting(*arguments: Any) -> Any:
            given.extend(it for it in arguments if isinstance(it, Effects))
            return function(*arguments)

        async def awaiting(*arguments: Any) -> Any:
            return await noting(*arguments)

        return awaiting if inspect.iscoroutinefunction(function) else noting

    # A test may stop in a debugger.
    consumer = replace(consumer, options={**consumer.options, "timeout": timedelta(days=1)})
    if isinstance(consumer, SagaStep):
        # A pure step runs as one with SQL does, so that both find the state in the database.
        return replace(consumer, function=watch(consumer.function), has_transaction=True)
    if isinstance(consumer, Subscriber) and consumer.give_up:
        consumer = replace(consumer, give_up=watch(consumer.give_up))
    if isinstance(consumer, Subscriber) and consumer.record:
        return replace(consumer, record=replace(consumer.record, function=watch(consumer.record.function)))
    return replace(consumer, function=watch(consumer.function))


StartBed = Callable[[Registry[Any]], Bed]
"""The type of the fixture `start_bed`."""
