"""Answers the sidecar's requests below `/mesh/`."""

import inspect
import json
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime
from functools import partial
from typing import Any
from uuid import NAMESPACE_URL, UUID, uuid5

from pydantic import ValidationError

from ._database import Database, Rollback, call, invoke, is_outage, reason, run, sqlstate
from ._effects import Call, Effects, Emitter, Envelope
from ._errors import Reject, RetryAfter, summary
from ._events import Event, consumed_versions, decode, info
from ._handlers import Consumer, Cron, Operation, Record, Redo, Subscriber
from ._http import Request, Response, encode_reply
from ._operations import Host, Invocation, log
from ._registry import Registry
from ._saga import Saga, SagaStep
from ._signature import refusal
from ._state import load, store
from ._tracing import continued
from ._tx import handling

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
    database, is_async = service.database, service.database.is_async
    match kind, service._emitters.get(name):
        case "steps", SagaStep(has_transaction=False) as step:
            return _step(step, body)
        case "subscribers", SagaStep(has_transaction=True) as step:
            work = _step_in_transaction(database, step, body)
        case "results", Subscriber(record=Record() as record) as it:
            work = _transact(database, [(body["event"]["delivery"], _recording(database, it, record, body))])
        case "redos", _ if redo := _redo_of(service, name, body["type"]):
            work = _redo(database, redo, body)
        case "crons", Cron() as cron:
            work, is_async = _cron(cron, body), inspect.iscoroutinefunction(cron.function)
        case "subscribers", Subscriber(is_call=True) as it:
            work, is_async = _call(it, body, request.headers["webhook-id"]), inspect.iscoroutinefunction(it.function)
        case "subscribers", Subscriber() as it:
            events = body if isinstance(body, list) else [body]
            work = _transact(database, [(one["delivery"], _delivery(database, it, one, it.function)) for one in events])
        case "resets", _ if hooks := _reset_hooks(service, name):
            work = _transact(database, [(body["delivery"], _reset(database, name, hooks))])
        case _:
            return Response.text(404, f"{service.name} has no {kind}/{name}: run `meshctl sync`, and deploy both")
    return await run(work, is_async=is_async, in_thread=host.in_thread)


async def _transact(
    database: Database[Any],
    deliveries: Sequence[tuple[str, Work]],
    finish: Callable[[Any], Awaitable[None]] | None = None,
) -> Response:
    """One transaction: the claims, the handlers, their effects, `finish` and the commit."""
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
            if finish:
                await finish(db)
    except Rollback as rehearsal:
        return Response.json(rehearsal.result)
    return Response(204)


def _event(consumer: Consumer | Redo, cloud_event: dict[str, Any]) -> Event:
    return decode(consumer.event, cloud_event["type"], cloud_event.get("data", {}))


def _delivery(
    database: Database[Any], consumer: Consumer, cloud_event: dict[str, Any], function: Callable[[Any, Event], Any]
) -> Work:
    async def work(db: Any, seed: UUID) -> list[dict[str, Any]]:
        async with handling(database, db, consumer, seed, Envelope(cloud_event)) as tx:
            with continued(cloud_event):
                await invoke(function, tx, _event(consumer, cloud_event))
        return tx._end()

    return work


def _recording(database: Database[Any], subscriber: Subscriber, record: Record, body: dict[str, Any]) -> Work:
    def function(tx: Any, event: Event) -> Any:
        return record.function(tx, event, _result(subscriber, record, json.dumps(body["result"])))

    return _delivery(database, subscriber, body["event"], function)


def _result(subscriber: Subscriber, record: Record, text: str | bytes) -> Any:
    try:
        return record.result.adapter.validate_json(text)
    except ValidationError as error:
        raise Reject(f"the result of {subscriber.name} does not fit its type: {summary(error)}") from None


def _redo_of(service: Registry[Any], name: str, event_type: str) -> Redo | None:
    for redo in service._redos:
        if redo.name == name and any(info(version).type == event_type for version in consumed_versions(redo.event)):
            return redo
    return None


async def _redo(database: Database[Any], redo: Redo, cloud_event: dict[str, Any]) -> Response:
    async with database.transaction() as db:
        if claim := await call(database, db, "claim_redo", cloud_event["delivery"]):
            async with handling(database, db, redo, UUID(claim["seed"]), Envelope(cloud_event)) as tx:
                reply = encode_reply(await invoke(redo.function, tx, _event(redo, cloud_event)))
            await call(database, db, "apply", json.dumps({"effects": [tx._end()], "reply": reply}))
    return Response(204)


def _reset_hooks(service: Registry[Any], name: str) -> list[Callable[..., Any]]:
    subscribers = [it for it in service._emitters.values() if isinstance(it, Subscriber)]
    return list(dict.fromkeys(it.reset for it in subscribers if it.reset and (it.read_model or it.name) == name))


def _reset(database: Database[Any], name: str, hooks: list[Callable[..., Any]]) -> Work:
    async def work(db: Any, seed: UUID) -> list[dict[str, Any]]:
        async with handling(database, db, Emitter(name, ()), seed) as tx:
            for hook in hooks:
                await invoke(hook, tx)
        return tx._end()

    return work


async def _call(subscriber: Subscriber, cloud_event: dict[str, Any], idempotency_key: str) -> Response:
    outside: Call[Any] = Call(subscriber, UUID(idempotency_key), Envelope(cloud_event))
    with continued(cloud_event):
        returned = await invoke(subscriber.function, outside, _event(subscriber, cloud_event))
    effects, record = outside._end(), subscriber.record
    if record is None:
        return Response.json({"effects": effects})
    if effects:
        raise Reject(f"{subscriber.name} records its result: publish in that function, not in the call")
    text = record.result.adapter.dump_json(returned, by_alias=True, warnings=False)
    # A stored result is final, so an invalid one would outlive the program's fix.
    _result(subscriber, record, text)
    return Response.json({"result": json.loads(text)})


async def _cron(cron: Cron, body: dict[str, Any]) -> Response:
    effects: Effects[Any] = Effects(cron, uuid5(NAMESPACE_URL, f"urn:mesh:cron:{cron.name}:{body['due']}"))
    await invoke(cron.function, effects, datetime.fromisoformat(body["due"]))
    return Response.json({"effects": effects._end()})


def _step(step: SagaStep, body: dict[str, Any]) -> Response:
    state = _enter(step, body)
    effects: Effects[Any] = Effects(step, UUID(body["seed"]), Envelope(body["event"]))
    with continued(body["event"]):
        step.function(state, effects, _event(step, body["event"]))
    compensates = {"compensates": effects._compensates} if effects._compensates else {}
    return Response.json({**_leave(step, body, state), "effects": effects._end(), **compensates})


async def _step_in_transaction(database: Database[Any], step: SagaStep, cloud_event: dict[str, Any]) -> Response:
    """The state is locked from the claim to the commit."""
    left: list[str] = []

    async def work(db: Any, seed: UUID) -> list[dict[str, Any]]:
        locked = await call(database, db, "lock_saga")
        state = _enter(step, locked)
        effects = await _delivery(database, step, cloud_event, partial(step.function, state))(db, seed)
        left.extend([locked["key"], *map(json.dumps, _leave(step, locked, state).values())])
        return effects

    async def save(db: Any) -> None:
        if left:
            await call(database, db, "save_saga", *left)

    return await _transact(database, [(cloud_event["delivery"], work)], save)


def _enter(step: SagaStep, stored: dict[str, Any]) -> Saga:
    return step.saga() if stored.get("state") is None else load(step.saga, stored["state"], stored["version"])


def _leave(step: SagaStep, stored: dict[str, Any], state: Saga) -> dict[str, Any]:
    """The state that a step has left, in the order of the arguments of `mesh.save_saga`."""
    is_blank = stored.get("state") is None and state == step.saga()
    version = step.saga.__saga__.version
    return {"state": None if is_blank else store(state), "version": version, "ended": state.has_ended()}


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
