"""A call that hangs holds up no other work, and a program without free threads is not live."""

import asyncio
import threading
from collections.abc import Iterator
from datetime import timedelta
from random import Random
from typing import Any
from uuid import uuid4

import pytest
from django.core.asgi import get_asgi_application
from django.test import Client, override_settings

from sagamesh import Call, Service
from sagamesh._durations import seconds_of
from sagamesh._threads import Threads
from sagamesh.asgi import application
from sagamesh.django import urls
from sagamesh.psycopg import Psycopg
from shop import Answer, Ordered, cloud_event, send

mesh = Service("shop", Psycopg())
provider = threading.Event()
cancelled: list[str] = []


@mesh.call(timeout="50ms")
def blocking(call: Call, event: Ordered) -> None:
    provider.wait()


@mesh.call(timeout=timedelta(milliseconds=50))
async def awaiting(call: Call, event: Ordered) -> None:
    try:
        await asyncio.Event().wait()
    finally:
        cancelled.append(event.name)


@mesh.call(timeout="2m")
def quick(call: Call, event: Ordered) -> None:
    pass


@pytest.fixture(autouse=True)
def _silent_provider() -> Iterator[None]:
    provider.clear()
    yield
    provider.set()


async def call(name: str, app: Any = None) -> Answer:
    headers = {"webhook-id": str(uuid4())}
    sent = send(app or application(mesh), f"POST /mesh/subscribers/{name}", cloud_event("pen"), headers)
    return await asyncio.wait_for(sent, 120)


def test_an_async_call_is_cancelled_at_its_timeout() -> None:
    answer = asyncio.run(call("awaiting"))
    assert (answer.status, answer.text, cancelled) == (500, "TimeoutError: awaiting took more than 0.05 s", ["pen"])


def test_django_answers_without_a_hung_call_under_asgi_and_wsgi() -> None:
    headers = {"host": "127.0.0.1", "webhook-id": str(uuid4())}
    with override_settings(ROOT_URLCONF=tuple(urls(mesh))):
        assert "took more than" in asyncio.run(call("blocking", get_asgi_application())).text
        answer = Client().post("/mesh/subscribers/blocking", cloud_event("pen"), "application/json", headers=headers)
        assert b"took more than" in answer.content


def test_other_work_goes_on_until_too_many_threads_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    async def health() -> int:
        return (await send(application(mesh), "POST /mesh/health/program", {})).status

    async def scenario() -> None:
        assert {it.status for it in await asyncio.gather(*(call("blocking") for _ in range(70)))} == {500}
        assert ((await call("quick")).status, await health()) == (200, 204)
        monkeypatch.setattr("sagamesh._threads._ABANDONED_MAX", 70)
        asked = asyncio.create_task(health())
        await asyncio.sleep(0)
        assert not asked.done(), "the sidecar asks for a restart only after silence"
        provider.set()
        assert (await asked, await health()) == (503, 204)

    asyncio.run(scenario())


def test_an_abandoned_job_leaves_its_place_to_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sagamesh._threads._STANDSTILL_SECONDS", -1)
    threads = Threads(1)
    hung = threads.submit(provider.wait)
    waiting = threads.submit(lambda: "done")
    assert threads.is_exhausted()
    hung.set_exception(TimeoutError())
    assert (waiting.result(120), threads.is_exhausted()) == ("done", False)


def test_a_duration_is_the_sum_of_its_parts() -> None:
    spellings = {0.001: "ms msec millis", 1: "s sec seconds", 60: "m min minutes", 3600: "h hr hours", 86_400: "d day"}
    random = Random(1)
    for _ in range(200):
        counts = {size: random.randrange(1, 200) / 2 for size in random.sample(list(spellings), random.randint(1, 3))}
        gap = random.choice(["", " "])
        text = gap.join(f"{count:g}{gap}{random.choice(spellings[size].split())}" for size, count in counts.items())
        assert seconds_of(text) == pytest.approx(sum(size * count for size, count in counts.items())), text
