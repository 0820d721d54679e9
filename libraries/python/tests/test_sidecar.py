"""The sidecar's requests that need no database."""

import base64
import time
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any
from uuid import uuid4

import pytest
from opentelemetry import trace

from sagamesh import Call, DeclarationError, Effects, Reject, RetryAfter, Saga, Service, step
from sagamesh.psycopg import AsyncPsycopg, Psycopg, Tx
from shop import Answer, Expired, Ordered, Stocked, cloud_event, post

mesh = Service("shop", Psycopg())


@mesh.call()
async def ask(call: Call[Stocked], event: Ordered) -> None:
    anything: Any = {"undeclared": Expired(name="pen"), "unchecked": Stocked.model_construct(name=7)}
    errors = {"reject": Reject("never"), "later": RetryAfter(timedelta(seconds=6.5)), "crash": KeyError("pen")}
    if event.name in errors:
        raise errors[event.name]
    if event.name == "invalid":
        call.publish(Stocked(name=anything))
    call.set_context("trace", trace.format_trace_id(trace.get_current_span().get_span_context().trace_id))
    call.publish(anything.get(event.name) or Stocked(name=f"{call.context.get('tenant')}/{call.idempotency_key}"))


@mesh.cron("@daily")
def expire(effects: Effects[Expired], due: datetime) -> None:
    effects.publish(Expired(name=str(due.date())))


@mesh.saga
class Tally(Saga, version=3, upcasts={2: lambda old: {"count": len(old["names"])}}):
    count: int = 0

    @step()
    def ordered(self, effects: Effects, event: Ordered) -> None:
        change: Any = {"nothing": 0, "half": 0.5}.get(event.name, 1)
        self.count += change


def call(name: str, **attributes: str) -> Answer:
    return post(mesh, "/mesh/subscribers/ask", cloud_event(name) | attributes, headers={"webhook-id": str(uuid4())})


def test_an_outside_call_gets_the_trace_the_context_and_its_key() -> None:
    key, trace_id = str(uuid4()), "0af7651916cd43dd8448eb211c80319c"
    event = cloud_event("pen") | {"ctxtenant": "acme", "traceparent": f"00-{trace_id}-b7ad6b7169203331-01"}
    [effect] = post(mesh, "/mesh/subscribers/ask", event, headers={"webhook-id": key}).json["effects"]
    assert (effect["do"], effect["key"], effect["context"]) == ("publish", f"acme/{key}", {"trace": trace_id})


@pytest.mark.parametrize(
    ("name", "status", "text"),
    [
        ("reject", 422, "never"),
        ("crash", 500, "KeyError: 'pen'"),
        (
            "undeclared",
            422,
            "ask published Expired, which it does not declare: annotate it with Call[Stocked | Expired]",
        ),
        ("unchecked", 422, "the new shop.stocked.v1: `name` would not fit its type as JSON (Input should be a valid"),
        ("invalid", 422, "ask made an invalid Stocked: name: Input should be a valid string"),
    ],
)
def test_a_failure_is_answered_with_its_status_and_reason(name: str, status: int, text: str) -> None:
    answer = call(name)
    assert (answer.status, answer.text[: len(text)]) == (status, text)


def test_a_failure_is_logged_in_its_trace_with_its_event_and_key(caplog: pytest.LogCaptureFixture) -> None:
    event_id, trace_id = str(uuid4()), "0af7651916cd43dd8448eb211c80319c"
    attributes = {"id": event_id, "traceparent": f"00-{trace_id}-b7ad6b7169203331-01"}

    def is_in_trace(_: object) -> bool:
        return trace.get_current_span().get_span_context().trace_id == int(trace_id, 16)

    only_in_trace: Any = is_in_trace
    with caplog.filtering(only_in_trace):
        call("crash", **attributes)
        too_new = {"event": cloud_event("crash") | attributes, "state": {}, "version": 4}
        post(mesh, "/mesh/steps/tally-on-ordered", too_new)
    fields = f'event="{event_id}" key="crash" trace="{trace_id}"'
    first_lines = [message.partition("\n")[0] for message in caplog.messages]
    assert first_lines == [f"ask failed {fields}", f"tally-on-ordered failed {fields}"]


def test_a_handler_can_ask_for_a_later_delivery() -> None:
    answer = call("later")
    assert (answer.status, answer.headers["retry-after"]) == (429, "7")


def test_a_cron_run_publishes_for_its_due_time() -> None:
    assert (
        post(mesh, "/mesh/crons/expire", {"due": "2027-01-04T00:00:00.000Z"}).json["effects"][0]["key"] == "2027-01-04"
    )


@pytest.mark.parametrize(
    ("name", "state", "version", "status", "text"),
    [
        ("nothing", None, 3, 200, '{"state":null,"version":3,"ended":false,"effects":[]}'),
        ("nothing", {"count": 0, "gone": None}, 3, 200, '"state":{"count":0}'),
        ("pen", {"names": ["ink"]}, 2, 200, '"state":{"count":2},"version":3'),
        ("pen", {}, 1, 422, "add `upcasts={1: ...}` to Tally"),
        ("pen", {}, 2, 422, "the upcast from version 2 failed: KeyError('names')"),
        ("pen", {"count": 1}, 4, 500, "this build knows only version 3"),
        ("pen", {"count": "many"}, 3, 422, "the stored state cannot be read: count:"),
        ("pen", {"count": 1, "paid": True}, 3, 422, "has `paid`, which this build would drop"),
        ("half", {"count": 1}, 3, 422, "the new state: `count` would not fit its type as JSON"),
    ],
)
def test_a_step_reads_and_stores_only_what_fits(name: str, state: Any, version: int, status: int, text: str) -> None:
    body = {"event": cloud_event(name), "key": name, "state": state, "version": version, "seed": str(uuid4())}
    answer = post(mesh, "/mesh/steps/tally-on-ordered", body)
    assert answer.status == status
    assert text in answer.text


@pytest.mark.parametrize(
    ("peer", "headers", "status"),
    [
        ("127.0.0.1", {}, 404),
        ("::1", {}, 404),
        ("::ffff:127.0.0.1", {}, 404),
        ("192.0.2.1", {}, 401),
        ("127.0.0.1", {"x-forwarded-for": "127.0.0.1"}, 401),
        ("127.0.0.1", {"forwarded": "for=192.0.2.1"}, 401),
        ("127.0.0.1", {"origin": "null"}, 401),
    ],
)
def test_without_a_secret_only_loopback_may_post(peer: str, headers: dict[str, str], status: int) -> None:
    assert post(mesh, "/mesh/crons/unknown", {}, peer=peer, headers=headers).status == status


def test_the_example_of_standard_webhooks_is_verified(monkeypatch: pytest.MonkeyPatch) -> None:
    other = base64.b64encode(bytes(32)).decode()
    monkeypatch.setenv("MESH_WEBHOOK_SECRET", f"whsec_{other} whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
    signed = {
        "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
        "webhook-timestamp": "1614265330",
        "webhook-signature": "v1,AAAA v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
    }

    def status(body: bytes, headers: dict[str, str]) -> int:
        return post(mesh, "/mesh/crons/unknown", body, headers=headers).status

    body = b'{"test": 2432232314}'
    assert status(body, signed) == 401
    monkeypatch.setattr(time, "time", lambda: 1614265330 + 299)
    assert [status(body, signed), status(body + b" ", signed), status(body, {})] == [404, 401, 401]
    assert status(body, signed | {"webhook-signature": "v1,é"}) == 401


def test_a_call_with_a_record_answers_with_its_result_if_that_fits() -> None:
    service = Service("shop", Psycopg())

    def note(tx: Tx[Stocked], event: Ordered, price: int) -> None:
        pass

    @service.call(record=note)
    async def quote(call: Call, event: Ordered) -> Any:
        return {"pen": 7}.get(event.name, "many")

    key = {"webhook-id": str(uuid4())}
    fits, unfit = (post(service, "/mesh/subscribers/quote", cloud_event(it), headers=key) for it in ("pen", "ink"))
    assert (fits.json, unfit.status, "the result of quote" in unfit.text) == ({"result": 7}, 422, True)


def test_a_wrong_record_redo_or_step_is_refused_with_its_remedy() -> None:
    service, other = Service("shop", Psycopg()), Service("shop", AsyncPsycopg())
    importer = service.publisher("import", Stocked)

    def bare(call: Call, event: Ordered) -> None: ...
    def publishing(call: Call[Stocked], event: Ordered) -> None: ...
    def note(tx: Tx, event: Ordered, price: int) -> None: ...
    def of_stocked(tx: Tx, event: Stocked, price: int) -> None: ...
    def again(tx: Tx, event: Stocked) -> None: ...
    def without_result(tx: Tx, event: Ordered) -> None: ...

    class Blocking(Saga):
        @step()
        def ordered(self, tx: Tx, event: Ordered) -> None: ...

    class Awaiting(Saga):
        @step()
        async def ordered(self, tx: Tx, event: Ordered) -> None: ...

    class Impure(Saga):
        @step()
        async def ordered(self, effects: Effects, event: Ordered) -> None: ...

    service.redo(importer)(again)
    short: Any = without_result
    foreign: Any = other.publisher("import", Stocked)
    mistakes: list[tuple[Callable[[], Any], str]] = [
        (lambda: service.call(record=note)(publishing), "write a bare `Call`"),
        (lambda: service.call(record=of_stocked)(bare), "one parameter annotated with Ordered"),
        (lambda: service.call(record=short)(bare), "one with the type that the call returns"),
        (lambda: other.call(record=note)(bare), "write `async def`"),
        (lambda: service.redo(bare), "with an operation or a named publisher"),
        (lambda: service.redo(foreign), "with an operation or a named publisher"),
        (lambda: service.redo(importer)(without_result), "import does not publish Ordered"),
        (lambda: service.redo(importer)(again), "two redos from Stocked"),
        (lambda: other.saga(Blocking), "write `async def`"),
        (lambda: service.saga(Awaiting), "write `def`"),
        (lambda: other.saga(Impure), "a step does no I/O"),
    ]
    for declare, remedy in mistakes:
        with pytest.raises(DeclarationError, match=remedy):
            declare()
