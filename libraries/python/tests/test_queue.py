"""Requests wait in one queue, leave connections to deliveries, and wait for a lock only briefly."""

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, suppress
from typing import Any
from uuid import uuid4

import flask
import psycopg
import pytest
from django.core.asgi import get_asgi_application
from django.test import Client, override_settings
from django.views.decorators.csrf import csrf_exempt
from fastapi import FastAPI

from adapters import Adapter, every_adapter, execute, own_pool, styled
from sagamesh import Database, Service, Tx, _queue, wsgi
from sagamesh._failures import Fault, blame
from sagamesh._tx import transaction
from sagamesh.asgi import application
from sagamesh.django import Django, urls
from sagamesh.fastapi import mount
from sagamesh.flask import mount as mount_into_flask
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.testing import StartBed
from shop import Answer, Ordered, delivery, post, send, until

OVERLOADED = "the service has more work than it can do"


class Shop:
    """A service whose requests may hold one of two connections. Each inserts its name, and `held` waits for a lock."""

    def __init__(self, adapter: Adapter, start_bed: StartBed, stack: ExitStack) -> None:
        self.service = service = Service[Any]("shop", adapter())
        self.runs: list[str] = []
        self.before: str | None = None

        async def order(tx: Tx[Any], name: str) -> None:
            self.runs.append(name)
            if self.before:
                await execute(tx.db, self.before)
            await execute(tx.db, f"insert into item (name) values ('{name}')")

        async def stock(tx: Tx[Any], event: Ordered) -> None:
            await execute(tx.db, f"insert into item select '{event.name}' where current_setting('lock_timeout') = '0'")

        service.subscriber()(styled(service, stock))
        service.operation("POST /items/{name}")(styled(service, order))
        service.operation("POST /batched/{name}", name="batched", batch=3)(styled(service, order))
        self.bed = start_bed(service)
        stack.enter_context(own_pool(service, self.bed.url, size=2))
        self.app: Any = application(service)
        self.holder = stack.enter_context(psycopg.connect(self.bed.url))
        stack.callback(self.holder.rollback)
        self.holder.execute("insert into item values ('held')")

    def start(self, path: str, **headers: str) -> Callable[[], Answer]:
        """Sends a request, and returns the wait for its answer. It has begun or is in the queue by then."""
        self.leave = asyncio.Event()
        leave = self.leave
        before = self._pending()

        async def app(scope: Any, receive: Any, respond: Any) -> None:
            async def receive_until_left() -> Any:
                if messages:
                    return messages.pop()
                await leave.wait()
                return {"type": "http.disconnect"}

            messages = [await receive()]
            await self.app(scope, receive_until_left, respond)

        answer = asyncio.run_coroutine_threadsafe(send(app, f"POST {path}", b"", headers), self.bed._loop)
        until(lambda: self._pending() > before or answer.done())
        return lambda: answer.result(120)

    def hang_up(self) -> None:
        """Disconnects the client of the latest request."""
        self.bed._loop.call_soon_threadsafe(self.leave.set)

    def waiting(self) -> int:
        return len(self.service.database._queue._waiting)

    def items(self) -> list[str]:
        return [name for (name,) in self.bed.sql("select name from item order by name")]

    def _pending(self) -> int:
        return self.waiting() + len(self.runs)


Open = Callable[[Adapter], Shop]


@pytest.fixture
def open_shop(start_reused_bed: StartBed, monkeypatch: pytest.MonkeyPatch) -> Iterator[Open]:
    monkeypatch.setenv("TESTKIT_PATIENT", "1")
    with ExitStack() as stack:
        yield lambda adapter: Shop(adapter, start_reused_bed, stack)


@pytest.mark.parametrize(
    ("framework", "adapter"),
    [("none", AsyncPsycopg), ("fastapi", Psycopg), ("django", Django), ("django", AsyncPsycopg)],
)
def test_a_request_whose_client_has_left_does_not_begin_and_one_that_has_begun_finishes(
    open_shop: Open, framework: str, adapter: Adapter
) -> None:
    shop = open_shop(adapter)
    shop.app = {"none": shop.app, "fastapi": FastAPI(), "django": get_asgi_application()}[framework]
    if framework == "fastapi":
        mount(shop.app, shop.service)
    with override_settings(ROOT_URLCONF=tuple(urls(shop.service, decorators=[csrf_exempt]))):
        held = shop.start("/items/held")
        shop.hang_up()
        patient = shop.start("/items/patient")
        for path in ("/items/left", "/batched/left"):
            shop.start(path)
            assert shop.waiting() == 2
            shop.hang_up()
            until(lambda: shop.waiting() == 1)
        shop.holder.rollback()
        assert patient().status == 204
        # Django sends no response to a client that has left.
        with suppress(IndexError):
            held()
    assert shop.runs == shop.items() == ["held", "patient"]


@pytest.mark.parametrize("framework", ["none", "flask", "django"])
def test_under_wsgi_the_socket_shows_that_a_client_has_left(
    open_shop: Open, framework: str, caplog: pytest.LogCaptureFixture
) -> None:
    def status(name: str) -> int:
        environ: Any = {"gunicorn.socket": accepted, "HTTP_HOST": "127.0.0.1"}
        if framework == "django":
            return Client().post(f"/items/{name}", b"", "application/json", **environ).status_code
        return app.test_client().post(f"/items/{name}", environ_overrides=environ).status_code

    shop = open_shop(Django if framework == "django" else Psycopg)
    app = flask.Flask("shop")
    if framework == "flask":
        mount_into_flask(app, shop.service)
    else:
        vars(app)["wsgi_app"] = wsgi.application(shop.service)
    client, accepted = socket.socketpair()
    with client, accepted, override_settings(ROOT_URLCONF=tuple(urls(shop.service))):
        assert status("before") == 204
        held = shop.start("/items/held")
        queued = asyncio.run_coroutine_threadsafe(asyncio.to_thread(status, "queued"), shop.bed._loop)
        until(lambda: shop.waiting() == 1)
        client.close()
        shop.holder.rollback()
        assert (held().status, queued.result(120), status("after")) == (204, 503, 503)
    assert (shop.runs, caplog.messages) == (["before", "held"], [])


def test_the_wait_for_a_thread_of_a_wsgi_server_counts_as_time_in_the_queue() -> None:
    async def begins(waited_seconds: float) -> bool:
        with suppress(_queue.Overloaded):
            async with queue.slot(_queue.Client(waited_seconds=waited_seconds)):
                return True
        return False

    async def scenario() -> None:
        async with queue.slot(_queue.Client()):
            # The server's backlog is refused at once, although the queue itself is empty in between.
            assert [await begins(seconds) for seconds in (2, 0.9, 0.3)] == [False] * 3
        assert (await begins(0.3), queue._is_overloaded) == (True, True)
        assert (await begins(0), queue._is_overloaded) == (True, False)

    queue = _queue.RequestQueue(lambda: 1)
    asyncio.run(scenario())
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        began = time.monotonic()
        client.sendall(b"POST")
        with server.accept()[0] as accepted:
            until(lambda: wsgi.client_of({"gunicorn.socket": accepted}).waited_seconds >= 0.05)
            assert wsgi.client_of({"werkzeug.socket": accepted}).waited_seconds < time.monotonic() - began + 0.1


@every_adapter
def test_deliveries_health_checks_and_replays_do_not_wait_behind_requests(open_shop: Open, adapter: Adapter) -> None:
    shop = open_shop(adapter)
    answers = [shop.start(f"/items/{name}") for name in ("held", "second", "third")]
    for path, body in [
        ("subscribers/stock", delivery(shop.bed, "stock", "delivered")),
        ("health/program", {}),
        ("operations/order", {"rerun": str(uuid4()), "path": {"name": "replayed"}}),
    ]:
        assert post(shop.service, f"/mesh/{path}", body, shop.bed).status in (200, 204)
    assert shop.bed.request("POST /items/tested").status == 204
    assert (shop.items(), shop.waiting()) == (["delivered", "replayed", "tested"], 2)
    shop.holder.rollback()
    assert ([answer().status for answer in answers], shop.runs[-2:]) == ([204] * 3, ["second", "third"])


@every_adapter
def test_a_request_waits_for_a_lock_only_until_its_limit(
    open_shop: Open, adapter: Adapter, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = open_shop(adapter)
    monkeypatch.setattr("sagamesh._lock_waits._BRIEF_FOR_SECONDS", 3600)
    # The usual limit is an hour in this test, so only the handler's own lets the first request time out.
    shop.before = "set local lock_timeout = 1"
    assert shop.start("/items/held")().status == 503
    shop.before = None
    late = shop.start("/items/held")()
    assert (late.status, late.headers["retry-after"], shop.runs) == (503, "1", ["held", "held"])
    assert late.json["detail"] == "the request waited too long for a lock"

    for name in ("first", "second"):
        post(shop.service, "/mesh/subscribers/stock", delivery(shop.bed, "stock", name), shop.bed)
    shop.before = "insert into item select current_setting('lock_timeout')"
    assert [shop.start(path)().status for path in ("/items/pen", "/batched/ink")] == [204, 204]
    assert shop.items() == ["100ms", "3602s", "first", "ink", "pen", "second"]


@pytest.mark.parametrize("adapter", [Psycopg, AsyncPsycopg])
def test_a_batch_is_formed_when_it_has_a_connection(open_shop: Open, adapter: Adapter) -> None:
    shop = open_shop(adapter)
    answers = [shop.start(path) for path in ["/items/held", *(f"/batched/{n}" for n in range(9)), "/items/last"]]
    assert shop.waiting() == 10
    shop.holder.rollback()
    assert {answer().status for answer in answers} == {204}
    assert shop.runs == ["held", *"012345678", "last"]
    assert shop.bed.sql("select count(distinct xmin::text) from item where name in ('0', '1', '2')") == [(1,)]


def test_single_and_batched_requests_are_refused_alike(
    open_shop: Open, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    shop = open_shop(Psycopg)
    held = shop.start("/items/held")
    monkeypatch.setattr("sagamesh._queue.limit", lambda _: 0.05)
    for path in ("/items/pen", "/batched/ink"):
        answer = shop.start(path)()
        assert (answer.status, answer.headers["retry-after"], answer.json["detail"]) == (503, "1", OVERLOADED)
    shop.holder.rollback()
    assert (held().status, shop.runs) == (204, ["held"])
    assert caplog.messages == ["the service is overloaded, and refuses requests"]


def test_a_refusal_after_a_commit_of_unknown_outcome_says_so(open_shop: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    @asynccontextmanager
    async def losing_the_answer(database: Database[Any], seconds: float | None) -> AsyncIterator[Any]:
        async with transaction(database, seconds) as db:
            yield db
        monkeypatch.setattr(database._queue, "_count_slots", lambda: 0)
        monkeypatch.setattr("sagamesh._queue.limit", lambda _: 0.05)
        blame(error := psycopg.OperationalError("the connection is lost"), Fault.OUTAGE)
        raise error

    shop = open_shop(Psycopg)
    monkeypatch.setattr("sagamesh._batch.transaction", losing_the_answer)
    monkeypatch.setattr("sagamesh._sharing.Sharing.start", lambda _, ready, now: 2 if ready >= 2 else 0)
    answers = [shop.start(f"/batched/{name}", **{"idempotency-key": str(uuid4())}) for name in ("ink", "pen")]
    assert [answer().json["type"] for answer in answers] == ["urn:mesh:problem:outcome-unknown"] * 2
    assert shop.items() == ["ink", "pen"]
