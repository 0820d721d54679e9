"""Runs the handlers that the sidecar asks for and that have a transaction."""

import json
import math
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any
from uuid import UUID

from pydantic import ValidationError

from ._answers import entered, event_of, left
from ._batch import Batch, Scope, Work, members_of
from ._database import Database, Rollback, call, invoke
from ._effects import Envelope, GaveUp
from ._errors import Reject, summary
from ._found_rows import find_rows, record_rows
from ._handlers import Consumer, Handler, Record, Redo, Subscriber
from ._http import Response, encode_reply
from ._registry import Registry
from ._reports import note_state
from ._saga import SagaStep
from ._tracing import continued
from ._tx import handling, transaction


async def deliver(service: Registry[Any], consumer: Consumer, event: dict[str, Any]) -> Response:
    """Runs a subscriber or a step for one event."""
    work = partial(_handle, service, consumer, event)
    return await _transact(service.database, event["delivery"], work, is_step=isinstance(consumer, SagaStep))


async def deliver_batch(
    service: Registry[Any],
    consumer: Consumer,
    events: Sequence[dict[str, Any]],
    scope: Scope | None,
    respond: Callable[[dict[str, Any], Exception], Response],
) -> Response:
    """Runs the events in one transaction. `respond` gives the response that an event's error would get alone."""
    works = [partial(_handle, service, consumer, one) for one in events]
    tickets = [one["delivery"] for one in events]
    with members_of(works, scope) as members:
        batch = Batch(service.database, consumer, members)
        await batch.run("claim_all", json.dumps(tickets), timeout_seconds=_seconds(tickets), within_seconds=math.inf)
    failures = []
    for index, error in batch.errors.items():
        response = respond(events[index], error)
        failures.append({"index": index, **vars(response), "body": response.body.decode()})
    return _timed([it.seconds if it else 0 for it in batch.handled], failures)


async def record(service: Registry[Any], subscriber: Subscriber, recorded: Record, body: dict[str, Any]) -> Response:
    def function(tx: Any, event: Any) -> Any:
        try:
            result = recorded.result.adapter.validate_json(json.dumps(body["result"]))
        except ValidationError as error:
            raise Reject(f"the result of {subscriber.name} does not fit its type: {summary(error)}") from None
        return recorded.function(tx, event, result)

    return await deliver(service, replace(subscriber, function=function), body["event"])


async def give_up(
    service: Registry[Any], subscriber: Subscriber, function: Callable[..., Any], body: dict[str, Any]
) -> Response:
    gave_up = GaveUp(body["idempotency_key"], body["error"])
    consumer = replace(subscriber, function=lambda tx, event: function(tx, event, gave_up))
    return await deliver(service, consumer, body["event"])


async def reset(database: Database[Any], hooks: Sequence[Handler], ticket: str) -> Response:
    async def work(db: Any, seed: UUID, _: None) -> dict[str, Any]:
        effects = []
        for hook in hooks:
            async with handling(database, db, hook, seed) as tx:
                await invoke(hook.function, tx)
            effects += tx._end()
        return {"effects": effects}

    return await _transact(database, ticket, work)


async def redo(database: Database[Any], redo: Redo, cloud_event: dict[str, Any]) -> Response:
    async with transaction(database) as db:
        if claim := await call(database, db, "claim_redo", cloud_event["delivery"]):
            async with handling(database, db, redo, UUID(claim["seed"]), Envelope(cloud_event)) as tx:
                with continued(cloud_event):
                    reply = encode_reply(await invoke(redo.function, tx, event_of(redo, cloud_event)))
            stored = redo.operation.secrets.reply_to_store(reply) if redo.operation else encode_reply(None)
            await call(database, db, "apply", json.dumps({"effects": [tx._end()], "reply": stored}))
    return Response(204)


async def _transact(database: Database[Any], ticket: str, work: Work, *, is_step: bool = False) -> Response:
    """The transaction of one delivery. A step's state is locked from the claim to the commit."""
    try:
        async with transaction(database, _seconds([ticket])) as db:
            [claim] = await call(database, db, "claim_all", json.dumps([ticket]))
            if not claim:
                return _timed([0])
            # The claim of an ordinary step has locked its state already.
            locked = (claim.get("saga") or await call(database, db, "lock_saga")) if is_step else None
            began = time.perf_counter()
            result = await work(db, UUID(claim["seed"]), locked)
            seconds = time.perf_counter() - began
            effects = json.dumps({"effects": [result["effects"]]})
            saga = result.get("saga")
            if saga and "saga" in claim:
                await call(database, db, "apply_step", effects, json.dumps(saga))
            elif not (applied := await call(database, db, "apply", effects))["commit"]:
                raise Rollback(applied["answer"])
            elif saga:
                values = (json.dumps(saga[name]) for name in ("state", "version", "ended"))
                await call(database, db, "save_saga", saga["key"], *values)
    except Rollback as rehearsal:
        return Response.json(rehearsal.result)
    return _timed([seconds])


def _timed(seconds: list[float], failures: Sequence[dict[str, Any]] = ()) -> Response:
    """The sidecar sizes its lists by the handlers' times, and posts the deliveries without one or a failure again."""
    times = {"handler_ms": [round(it * 1000, 3) for it in seconds]}
    return Response.json({**times, "failures": failures} if failures else times)


def _seconds(tickets: list[str]) -> float | None:
    """The time after which the sidecar no longer waits. `mesh.claim_all` reports a ticket that is invalid."""
    try:
        return float(json.loads(tickets[0])["timeout_ms"]) / 1000
    except (LookupError, TypeError, ValueError):
        return None


async def _handle(
    service: Registry[Any], consumer: Consumer, cloud_event: dict[str, Any], db: Any, seed: UUID, locked: Any
) -> dict[str, Any]:
    async def effects_of(function: Callable[..., Any]) -> list[dict[str, Any]]:
        found = await find_rows(service, db, lambda: json.dumps(cloud_event.get("data")))
        async with handling(service.database, db, consumer, seed, Envelope(cloud_event)) as tx:
            with continued(cloud_event):
                await invoke(function, tx, event_of(consumer, cloud_event))
        if found:
            await record_rows(service, db, seed, found, tx._end())
        return tx._end()

    if not isinstance(consumer, SagaStep):
        return {"effects": await effects_of(consumer.function)}
    state = entered(consumer, locked)
    try:
        effects = await effects_of(partial(consumer.function, state))
    except Exception as error:
        note_state(error, locked.get("state"))
        raise
    return {"effects": effects, "saga": {"key": locked["key"], **left(consumer, locked, state)}}
