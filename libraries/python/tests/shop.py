"""The events of the tests, and a stand-in for the sidecar and for clients."""

import asyncio
import json
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import django
from django.conf import settings

from sagamesh import Event, Service
from sagamesh.asgi import application
from sagamesh.django import database_settings
from sagamesh.testing import Bed

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {**database_settings(), "ATOMIC_REQUESTS": True}},
    MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
    ROOT_URLCONF=None,
    SECRET_KEY="tests",
)
django.setup()


class Named(Event, key="name"):
    name: str


class Ordered(Named, service="shop"):
    pass


class Stocked(Named, service="shop"):
    pass


class Expired(Named, service="shop"):
    pass


@dataclass
class Answer:
    status: int
    headers: dict[str, str]
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)


async def send(
    app: Any, route: str, body: Any = b"", headers: Mapping[str, str] | None = None, peer: str = "127.0.0.1"
) -> Answer:
    """Sends one request to an ASGI application."""
    method, url = route.split(" ")
    path, _, query = url.partition("?")
    lines = {"host": "127.0.0.1", "content-type": "application/json", **(headers or {})}
    scope = {"type": "http", "method": method, "path": path, "raw_path": path.encode(), "query_string": query.encode()}
    connection = {"client": (peer, 1), "headers": [(name.encode(), it.encode()) for name, it in lines.items()]}
    incoming: asyncio.Queue[Any] = asyncio.Queue()
    outgoing: list[Any] = []

    async def collect(message: Any) -> None:
        outgoing.append(message)

    incoming.put_nowait(
        {"type": "http.request", "body": body if isinstance(body, bytes) else json.dumps(body).encode()}
    )
    await app(scope | connection, incoming.get, collect)
    received = {name.decode().lower(): value.decode() for name, value in outgoing[0]["headers"]}
    return Answer(outgoing[0]["status"], received, b"".join(it.get("body", b"") for it in outgoing).decode())


def post(service: Service[Any], path: str, body: Any, bed: Bed | None = None, **options: Any) -> Answer:
    """An async adapter's connections belong to the loop of its `bed`."""
    sent = send(application(service), f"POST {path}", body, **options)
    return bed._wait(sent) if bed else asyncio.run(sent)


def cloud_event(name: str, event_type: str = "shop.ordered.v1") -> dict[str, Any]:
    return {"id": str(uuid4()), "type": event_type, "subject": name, "data": {"name": name}}


def delivery(bed: Bed, subscriber: str, name: str, **more: Any) -> dict[str, Any]:
    """An `Ordered` with a ticket such as the sidecar makes, and `more` in that ticket."""
    event = cloud_event(name)
    [(server,)] = bed.sql("select extract(epoch from pg_postmaster_start_time())::text")
    publishes = ["shop.stocked.v1", "shop.expired.v1"]
    who = {"service": "shop", "subscriber": subscriber, "emitter": f"{subscriber}@0", "publishes": publishes}
    what = {"id": event["id"], "occurrence": event["id"], "flow": event["id"], "key": name, "content": 0, "hops": 0}
    how = {"timeout_ms": 600_000, "server": server, "attempt": 1}
    return {**event, "delivery": json.dumps(who | what | how | more)}


def until(holds: Callable[..., bool]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, "it hangs"
        time.sleep(0.1)


def committed(bed: Bed) -> tuple[int, int, int]:
    """The numbers of claims, rows and events."""
    return bed.sql("select (select count(*) from mesh.inbox), (select count(*) from item), count(*) from mesh.outbox")[
        0
    ]
