"""Routes the sidecar's requests below `/mesh/`, and gives their errors a status."""

import json
from datetime import timedelta
from functools import partial
from typing import Any

from pydantic import ValidationError

from . import _acts, _answers, _deliveries
from ._attempt import Attempt
from ._batch import log_failed_batch
from ._database import run
from ._durations import duration_of
from ._effects import Emitter
from ._errors import Reject, RetryAfter, summary
from ._events import consumed_versions, info
from ._failures import CONFLICTS, FailedAfterCommit, Fault, fault_of, reason, sqlstate
from ._handlers import Batchable, Consumer, Cron, Handler, Operation, Record, Redo, Subscriber
from ._health import health, stay_silent
from ._http import Request, Response
from ._operations import Host, Invocation, log
from ._personal import personal_fields
from ._redaction import masked, values_in, without_secrets
from ._registry import VERSION, Registry
from ._reports import log_failure, message_of, noted_state
from ._saga import SagaStep
from ._signature import refusal
from ._stack import stack_header
from ._threads import threads

# A full batch of the largest events fits.
BATCH_BYTES_MAX = 32 * 1024 * 1024
# The sidecar waits this long for a cron run, and for a call without a `timeout`.
_TIMEOUT = timedelta(seconds=30)


async def answer(service: Registry[Any], kind: str, name: str, request: Request, host: Host) -> Response:
    """Answers `POST /mesh/<kind>/<name>`."""
    if why := refusal(request):
        return Response.text(401, why)
    if threads.are_exhausted():
        return await stay_silent(service)
    if (kind, name) == ("health", "program"):
        service._hint.learn(request.body)
        response = await health(service)
        response.headers["mesh-library"] = VERSION
        return response
    try:
        body = json.loads(request.body)
    except ValueError as error:
        return Response.text(400, f"the body is no JSON: {error}")
    handler = service._emitters.get(name)
    if kind == "operations" and isinstance(handler, Operation):
        rerun = Request({"content-type": "application/json"}, json.dumps(body.get("body")).encode())
        context = body.get("context", {})
        path = body.get("path") or {}
        return await Invocation(service, handler, path, rerun, host, context, body["rerun"], is_queued=False).respond()
    try:
        return await dispatch(service, kind, name, body, request, host)
    except Exception as error:
        return _failure(service, name, body, error)


async def dispatch(service: Registry[Any], kind: str, name: str, body: Any, request: Request, host: Host) -> Response:
    """Runs the handler, and raises its error."""
    database = service.database
    match kind, service._emitters.get(name):
        case "steps", SagaStep(has_transaction=False) as step:
            return _answers.steps(step, body)
        case "offers", _ if event := _acts.find_offer(service, body["type"]):
            return _acts.check_offer(event, body)
        case "states", _ if saga := _acts.find_saga(service, name):
            return _acts.check_state(saga, body)
        case "crons", Cron() as cron:
            attempt = Attempt(name, _TIMEOUT.total_seconds())
            return await attempt.run(
                cron.function, _answers.cron(cron, body), host.in_spare_thread, host.client.hang_up
            )
        case "subscribers", Subscriber(is_call=True) as it:
            attempt = Attempt(name, (duration_of(it.options.get("timeout")) or _TIMEOUT).total_seconds())
            work = _answers.call(it, body, request.headers["webhook-id"], attempt)
            return await attempt.run(it.function, work, host.in_spare_thread, host.client.hang_up)
        case "subscribers", (Subscriber() | SagaStep(has_transaction=True)) as consumer:
            if _is_batch(body):
                work = _deliveries.deliver_batch(
                    service, consumer, body, host.member_scope, partial(_failure, service, name)
                )
            else:
                work = _deliveries.deliver(service, consumer, _only(body))
        case "results", Subscriber(record=Record() as record) as it:
            work = _deliveries.record(service, it, record, body)
        case "giveups", Subscriber(give_up=give_up) as it if give_up:
            work = _deliveries.give_up(service, it, give_up, body)
        case "redos", _ if redo := _redo_of(service, name, body["type"]):
            work = _deliveries.redo(database, redo, body)
        case "resets", _ if hooks := _reset_hooks(service, name):
            work = _deliveries.reset(database, hooks, body["delivery"])
        case _:
            return Response.text(404, f"{service.name} has no {kind}/{name}: run `meshctl sync`, and deploy both")
    in_thread = host.in_spare_thread if _is_batch(body) else host.in_thread
    return await run(work, is_async=database.is_async, in_thread=in_thread)


def _is_batch(body: Any) -> bool:
    return isinstance(body, list) and len(body) > 1


def _redo_of(service: Registry[Any], name: str, event_type: str) -> Redo | None:
    for redo in service._redos:
        if redo.name == name and any(info(version).type == event_type for version in consumed_versions(redo.event)):
            return redo
    return None


def _reset_hooks(service: Registry[Any], name: str) -> list[Handler]:
    subscribers = [it for it in service._emitters.values() if isinstance(it, Subscriber)]
    hooks = dict.fromkeys(it.reset for it in subscribers if it.reset and (it.read_model or it.name) == name)
    joining = {subscriber.reset for subscriber in subscribers if subscriber.join_pool}
    return [Handler(name, (), hook, join_pool=hook in joining) for hook in hooks]


def _failure(service: Registry[Any], name: str, body: Any, error: Exception) -> Response:
    handler = service._emitters.get(name)
    # The sidecar pauses all deliveries after a 503, and only this one after a 429.
    if fault_of(error) is Fault.OUTAGE:
        log.warning("%s: the database is unavailable: %s", name, reason(error))
        return Response.text(503, f"the database is unavailable: {reason(error)}").with_header("retry-after", 1)
    if fault_of(error) is Fault.BUSY_POOL:
        return Response.text(429, "the program's pool has no free connection").with_header("retry-after", 1)
    if _is_batch(body) and not isinstance(error, FailedAfterCommit):
        # The sidecar posts each delivery alone, with no attempt used.
        log_failed_batch(name, error)
        return _unhandled_list(handler)
    if _is_conflict(error):
        # The sidecar posts it again at once.
        response = Response.text(429, f"it has lost a conflict with another transaction: {sqlstate(error)}")
        return response.with_header("retry-after", 0).with_header("mesh-conflict", "true")
    request = _only(body)
    # The sidecar logs the answer too. It masks the event's values there, and cannot know these.
    stored = [noted_state(error), request.get("state"), request.get("result")]
    status, text = _failed_attempt(name, handler, error)
    if any(stored):
        text = masked(text, values_in(stored, _personal_fields(service)))
    response = Response.text(status, without_secrets(text))
    if isinstance(error, RetryAfter):
        return response.with_header("retry-after", error.seconds)
    if status == 500:
        cloud_event = _only(request.get("event", request))
        given = [cloud_event.get("data"), stored]
        log_failure(name, error, given, cloud_event, event=cloud_event.get("id"), key=cloud_event.get("subject"))
    return response.with_header("mesh-stack", stack_header(error))


def _unhandled_list(handler: Emitter | None) -> Response:
    if isinstance(handler, Batchable) and handler.alone.why:
        return Response.json({"handler_ms": [], "runs_alone": handler.alone.why})
    return Response.json({"handler_ms": []})


def _is_conflict(error: Exception) -> bool:
    """A handler that has caught the error and raised one of ours has chosen its answer."""
    is_chosen = isinstance(error, Reject | RetryAfter)
    return fault_of(error) is Fault.WORK and sqlstate(error) in CONFLICTS and not is_chosen


def _failed_attempt(name: str, handler: Emitter | None, error: Exception) -> tuple[int, str]:
    if isinstance(error, RetryAfter):
        return 429, str(error)
    if isinstance(error, Reject):
        return 422, str(error)
    # Another ValidationError, as for the response of another system, may pass at a retry.
    if isinstance(error, ValidationError) and handler and any(it.__name__ == error.title for it in handler.publishes):
        return 422, f"{name} made an invalid {error.title}: {summary(error)}"
    if sqlstate(error) == "22023":
        return 422, reason(error)
    return 500, f"{type(error).__name__}: {message_of(error)}"


def _personal_fields(service: Registry[Any]) -> set[str]:
    """The names that are personal in any event that the service consumes, in a state or in a call's result."""
    handlers = service._emitters.values()
    events = [it.event for it in handlers if isinstance(it, Consumer)]
    states = [it.saga for it in handlers if isinstance(it, SagaStep)]
    results = [it.record.result.annotation for it in handlers if isinstance(it, Subscriber) and it.record]
    return {name for annotation in [*events, *states, *results] for name in personal_fields(annotation)}


def _only(body: Any) -> dict[str, Any]:
    """The request in a body, which may be a list of one."""
    match body:
        case [dict(request)] | dict(request):
            return request
    return {}
