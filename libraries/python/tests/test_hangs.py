"""A call that hangs holds up no other work, and a program without free threads is not live."""

import asyncio
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from typing import Any
from uuid import uuid4

import pytest
from django.core.asgi import get_asgi_application
from django.test import Client, override_settings
from fastapi import FastAPI

from sagamesh import Call, Request, Service, _sidecar
from sagamesh._operations import Host
from sagamesh.asgi import application
from sagamesh.django import urls
from sagamesh.fastapi import mount
from sagamesh.psycopg import Psycopg
from shop import Answer, Ordered, cloud_event, send, until

service = Service("shop", Psycopg())
provider = threading.Event()
cancelled: list[str] = []


@service.call(timeout="50ms")
def blocking(call: Call, event: Ordered) -> None:
    provider.wait()


@service.call(timeout=timedelta(milliseconds=50))
async def awaiting(call: Call, event: Ordered) -> None:
    try:
        await asyncio.Event().wait()
    finally:
        cancelled.append(event.name)


@service.call(timeout="2m")
def quick(call: Call, event: Ordered) -> None:
    pass


running: list[Call] = []


@service.call(timeout="1h")
def patient(call: Call, event: Ordered) -> None:
    running.append(call)
    provider.wait()


@service.call(timeout="1h")
async def patient_awaiting(call: Call, event: Ordered) -> None:
    running.append(call)
    await awaiting(call, event)


@pytest.fixture(autouse=True)
def _silent_provider() -> Iterator[None]:
    provider.clear()
    cancelled.clear()
    running.clear()
    yield
    provider.set()


async def call(name: str, app: Any = None) -> Answer:
    headers = {"webhook-id": str(uuid4())}
    sent = send(app or application(service), f"POST /mesh/subscribers/{name}", cloud_event("pen"), headers)
    return await asyncio.wait_for(sent, 120)


def test_an_async_call_is_cancelled_at_its_timeout() -> None:
    answer = asyncio.run(call("awaiting"))
    assert (answer.status, answer.text, cancelled) == (500, "TimeoutError: awaiting took more than 0.05 s", ["pen"])


@pytest.mark.parametrize("framework", ["none", "fastapi", "django"])
@pytest.mark.parametrize("name", ["patient", "patient-awaiting"])
def test_an_attempt_ends_when_the_sidecar_hangs_up(framework: str, name: str) -> None:
    async def scenario() -> None:
        body = [json.dumps(cloud_event("pen")).encode()]

        async def receive() -> dict[str, Any]:
            if body:
                return {"type": "http.request", "body": body.pop()}
            await asyncio.to_thread(until, lambda: bool(running))
            assert 3000 < running[0].seconds_left() <= 3600
            return {"type": "http.disconnect"}

        await asyncio.wait_for(call(name, lambda scope, _, respond: app(scope, receive, respond)), 120)

    app: Any = {"none": application(service), "fastapi": FastAPI(), "django": get_asgi_application()}[framework]
    if framework == "fastapi":
        mount(app, service)
    # Django sends no response to a client that has left.
    with override_settings(ROOT_URLCONF=tuple(urls(service))), suppress(IndexError):
        asyncio.run(scenario())
    assert cancelled == ["pen"] * (name == "patient-awaiting")
    with pytest.raises(TimeoutError):
        running[0].seconds_left()


def test_an_attempt_whose_thread_comes_too_late_never_starts() -> None:
    async def without_a_thread(function: Callable[[], Any]) -> None:
        waiting.append(function)
        await asyncio.Event().wait()

    waiting: list[Callable[[], Any]] = []
    request, host = Request({"webhook-id": str(uuid4())}, b""), Host(in_spare_thread=without_a_thread)
    with pytest.raises(TimeoutError):
        asyncio.run(_sidecar.dispatch(service, "subscribers", "blocking", cloud_event("pen"), request, host))
    provider.set()
    with pytest.raises(TimeoutError, match="blocking took more than"):
        waiting[0]()


def test_django_answers_without_a_hung_call_under_asgi_and_wsgi() -> None:
    headers = {"host": "127.0.0.1", "webhook-id": str(uuid4())}
    with override_settings(ROOT_URLCONF=tuple(urls(service))):
        assert "took more than" in asyncio.run(call("blocking", get_asgi_application())).text
        answer = Client().post("/mesh/subscribers/blocking", cloud_event("pen"), "application/json", headers=headers)
        assert b"took more than" in answer.content


def test_other_work_goes_on_until_too_many_threads_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    async def health() -> int:
        return (await send(application(service), "POST /mesh/health/program", {})).status

    async def scenario() -> None:
        assert {it.status for it in await asyncio.gather(*(call("blocking") for _ in range(70)))} == {500}
        assert ((await call("quick")).status, await health()) == (200, 204)
        # On a busy machine, some of those calls end before they have a thread.
        monkeypatch.setattr("sagamesh._threads._ABANDONED_MAX", 1)
        asked = asyncio.create_task(health())
        await asyncio.sleep(0)
        assert not asked.done(), "the sidecar asks for a restart only after silence"
        provider.set()
        assert (await asked, await health()) == (503, 204)

    asyncio.run(scenario())
