"""Runs the handlers that the sidecar asks for and that have a transaction."""

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any
from uuid import UUID

from pydantic import ValidationError

from ._answers import entered, event_of, left
from ._database import Database, Rollback, call, invoke
from ._effects import Envelope
from ._errors import Reject, summary
from ._handlers import Consumer, Handler, Record, Redo, Subscriber
from ._http import Response, encode_reply
from ._saga import SagaStep
from ._tracing import continued
from ._tx import handling, transaction

Work = Callable[[Any, UUID], Awaitable[list[dict[str, Any]]]]
"""Runs one claimed delivery with its `db` and its seed, and returns its effects."""


async def deliver(database: Database[Any], consumer: Consumer, events: Sequence[dict[str, Any]]) -> Response:
    return await _transact(database, [(one["delivery"], partial(_handle, database, consumer, one)) for one in events])


async def record(database: Database[Any], subscriber: Subscriber, recorded: Record, body: dict[str, Any]) -> Response:
    def function(tx: Any, event: Any) -> Any:
        try:
            result = recorded.result.adapter.validate_json(json.dumps(body["result"]))
        except ValidationError as error:
            raise Reject(f"the result of {subscriber.name} does not fit its type: {summary(error)}") from None
        return recorded.function(tx, event, result)

    return await deliver(database, replace(subscriber, function=function), [body["event"]])


async def step(database: Database[Any], step: SagaStep, cloud_event: dict[str, Any]) -> Response:
    """The state is locked from the claim to the commit."""
    saved: list[str] = []

    async def work(db: Any, seed: UUID) -> list[dict[str, Any]]:
        locked = await call(database, db, "lock_saga")
        state = entered(step, locked)
        effects = await _handle(database, replace(step, function=partial(step.function, state)), cloud_event, db, seed)
        new = left(step, locked, state)
        saved.extend([locked["key"], *(json.dumps(new[name]) for name in ("state", "version", "ended"))])
        return effects

    async def save(db: Any) -> None:
        if saved:
            await call(database, db, "save_saga", *saved)

    return await _transact(database, [(cloud_event["delivery"], work)], save)


async def reset(database: Database[Any], hooks: Sequence[Handler], ticket: str) -> Response:
    async def work(db: Any, seed: UUID) -> list[dict[str, Any]]:
        effects = []
        for hook in hooks:
            async with handling(database, db, hook, seed) as tx:
                await invoke(hook.function, tx)
            effects += tx._end()
        return effects

    return await _transact(database, [(ticket, work)])


async def redo(database: Database[Any], redo: Redo, cloud_event: dict[str, Any]) -> Response:
    async with transaction(database) as db:
        if claim := await call(database, db, "claim_redo", cloud_event["delivery"]):
            async with handling(database, db, redo, UUID(claim["seed"]), Envelope(cloud_event)) as tx:
                with continued(cloud_event):
                    reply = encode_reply(await invoke(redo.function, tx, event_of(redo, cloud_event)))
            await call(database, db, "apply", json.dumps({"effects": [tx._end()], "reply": reply}))
    return Response(204)


async def _transact(
    database: Database[Any],
    deliveries: Sequence[tuple[str, Work]],
    finish: Callable[[Any], Awaitable[None]] | None = None,
) -> Response:
    """One transaction: the claims, the handlers, their effects, `finish` and the commit."""
    tickets = [ticket for ticket, _ in deliveries]
    try:
        async with transaction(database, _seconds(tickets)) as db:
            claims = await call(database, db, "claim_all", json.dumps(tickets))
            is_shared = sum(claim is not None for claim in claims) > 1
            survey = await call(database, db, "survey_session") if is_shared else None
            effects = []
            for claim, (_, work) in zip(claims, deliveries, strict=True):
                effects.append(await work(db, UUID(claim["seed"])) if claim else [])
                if claim and survey:
                    await call(database, db, "reset_session", json.dumps(survey))
            applied = await call(database, db, "apply", json.dumps({"effects": effects}))
            if not applied["commit"]:
                raise Rollback(applied["answer"])
            if finish:
                await finish(db)
    except Rollback as rehearsal:
        return Response.json(rehearsal.result)
    return Response(204)


def _seconds(tickets: list[str]) -> float | None:
    """The time after which the sidecar no longer waits. `mesh.claim_all` reports a ticket that is invalid."""
    try:
        return float(json.loads(tickets[0])["timeout_ms"]) / 1000
    except (LookupError, TypeError, ValueError):
        return None


async def _handle(
    database: Database[Any], consumer: Consumer, cloud_event: dict[str, Any], db: Any, seed: UUID
) -> list[dict[str, Any]]:
    async with handling(database, db, consumer, seed, Envelope(cloud_event)) as tx:
        with continued(cloud_event):
            await invoke(consumer.function, tx, event_of(consumer, cloud_event))
    return tx._end()
