"""Runs a service's handlers on a real PostgreSQL."""

import asyncio
import inspect
import json
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from threading import Thread
from typing import Any, Self, TypeVar
from uuid import uuid4

from pydantic_core import to_json

from .._database import invoke, run
from .._effects import Call, Effect, Envelope
from .._events import Event, info
from .._handlers import Subscriber
from .._http import Problem, Request, Response
from .._operations import Host, Invocation
from .._publisher import publishing
from .._registry import Registry
from ..asgi import matching
from ._deliveries import Published, deliveries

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

    def _note(self, effects: list[Effect]) -> None:
        for effect in effects:
            if effect.event is None:
                self.cancelled.append((effect.json["event"], effect.json["key"]))
            elif effect.due is None:
                self.published.append(effect.event)
            else:
                self.scheduled.append((effect.event, effect.due))


class Bed:
    """A service on the database at `url`, which has the schema `mesh` and the service's tables, until `close`.

    Its methods block, also for async handlers. Under pytest, the fixture `start_bed` supplies the database.
    """

    def __init__(self, service: Registry[Any], url: str) -> None:
        self.url, self._service = url, service
        self._restore = service.database.redirect(url)
        # A loop of its own lets an async test use the bed too.
        self._loop = asyncio.new_event_loop()
        self._thread = Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def deliver(self, event: Event, *, to: str | None = None, context: Mapping[str, str] | None = None) -> Result:
        """Runs the subscribers and outside calls of `event`, or the one named `to`, each in a transaction.

        A handler's error passes to the test, after the rollback. Sagas run in a `SagaTest`.
        """
        handlers = self._service._emitters.values()
        subscribers = [it for it in handlers if isinstance(it, Subscriber) and to in (None, it.name)]
        found = deliveries(subscribers, event, uuid4(), datetime.now(UTC), context or {})
        if not found:
            named = f" named {to}" if to else ""
            raise ValueError(f"{self._service.name} has no subscriber{named} for {info(type(event)).type}")
        result = Result()
        for subscriber, read, envelope in found:
            is_async = inspect.iscoroutinefunction(subscriber.function)
            result._note(self._wait(run(self._handle(subscriber, read, envelope, context), is_async=is_async)))
        return result

    def request(self, route: str, body: Any = None, *, headers: Mapping[str, str] | None = None) -> Result:
        """Sends a request such as `"POST /trips/17/cancel"`. An error other than a `Problem` passes to the test."""
        method, _, path = route.partition(" ")
        found = [it for it in matching(self._service, path) if it[0].method == method]
        if not found:
            raise ValueError(f"{self._service.name} has no operation for {route}")
        lower = {"content-type": "application/json"} | {name.lower(): it for name, it in (headers or {}).items()}
        invocation = Invocation(self._service, *found[0], Request(lower, to_json(body, by_alias=True)), Host())
        try:
            response = self._wait(invocation.execute())
        except Problem as problem:
            response = Response.of_problem(problem)
        result = Result(status=response.status, headers=response.headers, body=json.loads(response.body or "null"))
        result._note(invocation.committed._effects if invocation.committed else [])
        return result

    def sql(self, statement: str, parameters: Sequence[Any] | None = None) -> list[tuple[Any, ...]]:
        """Commits a statement with psycopg's placeholders, and returns its rows."""
        import psycopg

        with psycopg.connect(self.url) as db:
            cursor = db.execute(statement.encode(), parameters)
            return cursor.fetchall() if cursor.description else []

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

    async def _handle(
        self, subscriber: Subscriber, event: Event, envelope: Envelope, context: Mapping[str, str] | None
    ) -> list[Effect]:
        if subscriber.is_call:
            call: Call[Any] = Call(subscriber, envelope.id, envelope)
            await invoke(subscriber.function, call, event)
            return call._effects
        # Only a sidecar has the tickets for claims. As a publisher's, the effects pass the same checks of the database.
        database = self._service.database
        async with database.transaction() as db, publishing(database, db, subscriber, context) as tx:
            tx._envelope = envelope
            await invoke(subscriber.function, tx, event)
        return tx._effects


StartBed = Callable[[Registry[Any]], Bed]
"""The type of the fixture `start_bed`."""
