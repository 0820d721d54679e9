"""The application's own routes, which a named publisher records."""

import asyncio
import json
from collections.abc import Iterator
from typing import Annotated, Any
from urllib.parse import parse_qsl, quote
from uuid import uuid4

import psycopg
import pytest
from django.http import HttpResponseRedirect
from django.test import RequestFactory, override_settings
from django.test.client import MULTIPART_CONTENT, encode_multipart
from fastapi import Depends, FastAPI, Request

from sagamesh import Event, Service, caller, downcast
from sagamesh.asgi import RecordRequests
from sagamesh.django import record_requests
from sagamesh.psycopg import Psycopg
from sagamesh.testing import Bed, StartBed
from shop import Answer, Named, Stocked, send


class Weighed(Named, service="shop"):
    pass


class WeighedV2(Named, service="shop", major=2):
    pass


class Packed(Event, service="shop", key="name", major=2):
    name: str


@downcast
def older(new: WeighedV2) -> Weighed:
    return Weighed(name=new.name)


@pytest.fixture
def shop(start_bed: StartBed) -> tuple[Bed, FastAPI]:
    service = Service("shop", Psycopg())
    packing = service.publisher("pack", WeighedV2, Packed, recorded=True, personal=["card_token"], secret=["code"])
    audit = service.publisher("audit", Stocked)
    bed, app = start_bed(service), FastAPI()
    app.add_middleware(RecordRequests)

    def transaction() -> Iterator[psycopg.Connection[Any]]:
        with psycopg.connect(bed.url) as db:
            yield db

    @app.put("/items/{name}/{token}")
    async def pack(request: Request, name: str, db: Annotated[Any, Depends(transaction)]) -> Any:
        await request.body()
        caller().id = caller().id or "ann"
        with audit.within(db) as note:
            note.publish(Stocked(name="audit"))
        with packing.within(db):
            pass
        for key in (name, "second"):
            with packing.within(db) as tx:
                tx.publish(WeighedV2(name=key) if key == "dual" else Packed(name=key))
        return caller()

    return bed, app


def put(app: FastAPI, name: str, body: Any, **headers: str) -> Answer:
    lines = {name.replace("_", "-"): value for name, value in headers.items()}
    return asyncio.run(send(app, f"PUT /items/{name}/t0k", body, lines))


def test_a_request_is_recorded_under_its_first_event_without_its_credentials(shop: tuple[Bed, FastAPI]) -> None:
    bed, app = shop
    form, multipart = "application/x-www-form-urlencoded", encode_multipart("BoUnDaRyStRiNg", {"tag": ["é", "b"]})
    upload = multipart.replace(b'name="tag"', b'name="tag"; filename="tag.txt"')
    secrets = {"code": 1, "to": [{"password": "p"}], "card_token": "t"}
    for name, content_type, body, stored in [
        (
            "dual",
            "application/json",
            secrets,
            {"code": "redacted", "to": [{"password": "redacted"}], "card_token": "t"},
        ),
        ("form", form, b"a=1+2&b=&_csrf=c", {"a": "1 2", "b": "", "_csrf": "redacted"}),
        ("multipart", MULTIPART_CONTENT, multipart, {"tag": ["é", "b"]}),
        ("upload", MULTIPART_CONTENT, upload, None),
        ("large", "application/json", "x" * 300_000, None),
        ("broken", "application/json", b"{", None),
        ("nul", "application/json", "\0", None),
    ]:
        assert put(app, name, body, content_type=content_type, cookie="session=s").status == 200
        record = {
            "mesh.method": "PUT",
            "mesh.segments": ["items", name, "redacted"],
            "mesh.path": {"name": name, "token": "redacted"},
            "mesh.query": {},
            "mesh.caller": "ann",
            "mesh.media_type": content_type.partition(";")[0],
            "mesh.body": stored,
        }
        first = bed.sql("select event_id from mesh.outbox where partition_key = %s order by seq", [name])[0][0]
        records = bed.sql("delete from mesh.request returning event_id, request::json")
        assert records == ([(first, record)] if stored else []), name


def test_a_webhook_that_is_a_form_continues_its_flow_from_a_route_of_the_application(start_bed: StartBed) -> None:
    service = Service("shop", Psycopg())
    webhook = service.publisher("webhook", Stocked)
    bed, app, flow = start_bed(service), FastAPI(), str(uuid4())

    @app.put("/items/pen/{token}")
    async def note_delivery(request: Request) -> None:
        form = dict(parse_qsl((await request.body()).decode()))
        with psycopg.connect(bed.url) as db, webhook.within(db) as tx:
            tx.continue_flow(form["order"])
            tx.publish(Stocked(name="pen"))

    assert put(app, "pen", f"order={flow}".encode(), content_type="application/x-www-form-urlencoded").status == 200
    [(headers,)] = bed.sql("select headers::json from mesh.outbox")
    assert dict(headers)["ce-correlationid"] == flow


def test_only_in_a_sandbox_is_a_request_a_rerun(shop: tuple[Bed, FastAPI], monkeypatch: pytest.MonkeyPatch) -> None:
    (bed, app), root = shop, uuid4()
    ticket = quote(json.dumps({"publisher": "pack", "rerun": str(root), "context": {"tenant": "a"}, "caller": "bob"}))
    assert put(app, "live", {}, mesh_rerun=ticket).json["id"] == "ann"
    monkeypatch.setenv("MESH_SANDBOX", "replay")
    assert put(app, "relayed", {}, mesh_rerun=ticket, x_forwarded_for="192.0.2.1").json["id"] == "ann"
    bed.sql("truncate mesh.outbox, mesh.request")

    counts_at_response = []

    async def watched(scope: Any, receive: Any, respond: Any) -> None:
        async def count(message: Any) -> None:
            counts_at_response.extend(bed.sql("select count(*) from mesh.outbox"))
            await respond(message)

        await app(scope, receive, count)

    answer = asyncio.run(send(watched, "PUT /items/dual/t0k", {}, {"mesh-rerun": ticket}))
    assert answer.json == {"id": "bob", "is_rerun": True, "context": {"tenant": "a"}}
    assert counts_at_response[0] == (2,), "both versions, and no event of the other blocks"
    first = bed.sql('select event_id, strpos(headers, \'"ce-ctxtenant","a"\') > 0 from mesh.outbox order by seq')[0]
    assert (first, bed.sql("select from mesh.request")) == ((root, True), [])


@override_settings(ROOT_URLCONF=())
def test_a_rerun_that_django_sends_to_its_login_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESH_SANDBOX", "replay")
    rerun = {"mesh-rerun": json.dumps({"publisher": "pack", "rerun": str(uuid4()), "context": {}, "caller": None})}
    view, login = record_requests(lambda request: HttpResponseRedirect(request.POST["to"])), "/accounts/login/?next=/"
    for location, headers, status in [(login, rerun, 401), ("/claims/7/", rerun, 302), (login, {}, 302)]:
        assert view(RequestFactory().post("/", {"to": location}, headers=headers)).status_code == status
