"""Answers the sidecar's requests below `/mesh/`."""

import inspect
import json
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime
from typing import Any
from uuid import NAMESPACE_URL, UUID, uuid5

from pydantic import ValidationError

from ._database import Rollback, call, invoke, is_outage, reason, run, sqlstate
from ._effects import Call, Effects, Emitter, Envelope, Tx
from ._errors import Reject, RetryAfter, summary
from ._events import Event, decode
from ._handlers import Consumer, Cron, Operation, Subscriber
from ._http import Request, Response
from ._operations import Host, Invocation, log
from ._registry import Registry
from ._saga import SagaStep, load, store
from ._signature import refusal
from ._tracing import continued

# A full batch of the largest events fits.
BODY_BYTES_MAX = 32 * 1024 * 1024

Work = Callable[[Any, UUID], Awaitable[list[dict[str, Any]]]]


async def answer(service: Registry[Any], kind: str, name: str, request: Request, host: Host) -> Response:
    """Answers `POST /mesh/<kind>/<name>`."""
    if why := refusal(request):
        return Response.text(401, why)
    try:
        body = json.loads(request.body)
    except ValueError as error:
        return Response.text(400, f"the body is no JSON: {error}")
    handler = service._emitters.get(name)
    if kind == "operations" and isinstance(handler, Operation):
        rerun = Request({"content-type": "application/json"}, json.dumps(body.get("body")).encode())
        context = body.get("context", {})
        return await Invocation(service, handler, body.get("path") or {}, rerun, host, context, body["rerun"]).respond()
    try:
        return await _dispatch(service, kind, name, body, request, host)
    except Exception as error:
        return _failure(name, handler, error)


async def _dispatch(service: Registry[Any], kind: str, name: str, body: Any, request: Request, host: Host) -> Response:
    is_async = service.database.is_async
    match kind, service._emitters.get(name):
        case "steps", SagaStep() as step:
            return _step(step, body)
        case "crons", Cron() as cron:
            work, is_async = _cron(cron, body), inspect.iscoroutinefunction(cron.function)
        case "subscribers", Subscriber(is_call=True) as it:
            work, is_async = _call(it, body, request.headers["webhook-id"]), inspect.iscoroutinefunction(it.function)
        case "subscribers", Subscriber() as it:
            events = body if isinstance(body, list) else [body]
            work = _transact(service, [(event["delivery"], _delivery(it, event)) for event in events])
        case "resets", _ if hooks := _reset_hooks(service, name):
            work = _transact(service, [(body["delivery"], _reset(name, hooks))])
        case _:
            return Response.text(404, f"{service.name} has no {kind}/{name}: run `meshctl sync`, and deploy both")
    return await run(work, is_async=is_async, in_thread=host.in_thread)


async def _transact(service: Registry[Any], deliveries: Sequence[tuple[str, Work]]) -> Response:
    """One transaction: the claims, the handlers, their effects and the commit."""
    database = service.database
    try:
        async with database.transaction() as db:
            claims = await call(database, db, "claim_all", json.dumps([ticket for ticket, _ in deliveries]))
            effects = [
                await work(db, UUID(claim["seed"])) if claim else []
                for claim, (_, work) in zip(claims, deliveries, strict=True)
            ]
            applied = await call(database, db, "apply", json.dumps({"effects": effects}))
            if not applied["commit"]:
                raise Rollback(applied["answer"])
    except Rollback as rehearsal:
        return Response.json(rehearsal.result)
    return Response(204)


def _event(consumer: Consumer, cloud_event: dict[str, Any]) -> Event:
    return decode(consumer.event, cloud_event["type"], cloud_event.get("data", {}))


def _delivery(subscriber: Subscriber, cloud_event: dict[str, Any]) -> Work:
    async def work(db: Any, seed: UUID) -> list[dict[str, Any]]:
        tx: Tx[Any, Any] = Tx(db, subscriber, seed, Envelope(cloud_event))
        with continued(cloud_event):
            await invoke(subscriber.function, tx, _event(subscriber, cloud_event))
        return tx._end()

    return work


def _reset_hooks(service: Registry[Any], name: str) -> list[Callable[..., Any]]:
    subscribers = [it for it in service._emitters.values() if isinstance(it, Subscriber)]
    return list(dict.fromkeys(it.reset for it in subscribers if it.reset and (it.read_model or it.name) == name))


def _reset(name: str, hooks: list[Callable[..., Any]]) -> Work:
    async def work(db: Any, seed: UUID) -> list[dict[str, Any]]:
        tx: Tx[Any] = Tx(db, Emitter(name, ()), seed)
        for hook in hooks:
            await invoke(hook, tx)
        return tx._end()

    return work


async def _call(subscriber: Subscriber, cloud_event: dict[str, Any], idempotency_key: str) -> Response:
    outside: Call[Any] = Call(subscriber, UUID(idempotency_key), Envelope(cloud_event))
    with continued(cloud_event):
        await invoke(subscriber.function, outside, _event(subscriber, cloud_event))
    return Response.json({"effects": outside._end()})


async def _cron(cron: Cron, body: dict[str, Any]) -> Response:
    effects: Effects[Any] = Effects(cron, uuid5(NAMESPACE_URL, f"urn:mesh:cron:{cron.name}:{body['due']}"))
    await invoke(cron.function, effects, datetime.fromisoformat(body["due"]))
    return Response.json({"effects": effects._end()})


def _step(step: SagaStep, body: dict[str, Any]) -> Response:
    is_new = body.get("state") is None
    state = step.saga() if is_new else load(step.saga, body["state"], body["version"])
    effects: Effects[Any] = Effects(step, UUID(body["seed"]), Envelope(body["event"]))
    with continued(body["event"]):
        step.function(state, effects, _event(step, body["event"]))
    stored = None if is_new and state == step.saga() else store(state)
    answer = {"state": stored, "version": step.saga.__saga__.version, "ended": state.has_ended()}
    compensates = {"compensates": effects._compensates} if effects._compensates else {}
    return Response.json({**answer, "effects": effects._end(), **compensates})


def _failure(name: str, handler: Emitter | None, error: Exception) -> Response:
    if isinstance(error, RetryAfter):
        return Response.text(429, str(error)).with_header("retry-after", error.seconds)
    if isinstance(error, Reject):
        return Response.text(422, str(error))
    # Another ValidationError, as for the response of another system, may pass at a retry.
    if isinstance(error, ValidationError) and handler and any(it.__name__ == error.title for it in handler.publishes):
        return Response.text(422, f"{name} made an invalid {error.title}: {summary(error)}")
    if sqlstate(error) == "22023":
        return Response.text(422, reason(error))
    if is_outage(error):
        log.warning("%s: the database is unavailable: %s", name, reason(error))
        return Response.text(503, f"the database is unavailable: {reason(error)}").with_header("retry-after", 1)
    log.error("%s failed", name, exc_info=error)
    detail = summary(error) if isinstance(error, ValidationError) else reason(error) if sqlstate(error) else error
    return Response.text(500, f"{type(error).__name__}: {detail}")
