"""Operations, alone and mounted into FastAPI and Django."""

import asyncio
import random
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from types import ModuleType
from typing import Annotated, Any

import flask
import pytest
from django.core.asgi import get_asgi_application
from django.http import Http404
from django.test import override_settings
from django.views.decorators.csrf import csrf_exempt
from fastapi import Depends, FastAPI, Header, HTTPException, Request
from psycopg.errors import QueryCanceled
from pydantic import BaseModel, Field, Secret, SecretStr

from sagamesh import DeclarationError, Personal, Problem, Reply, Service
from sagamesh._operations import dumps_with_raw, wait_seconds
from sagamesh.asgi import application
from sagamesh.django import Django, urls
from sagamesh.django import Tx as DjangoTx
from sagamesh.fastapi import mount
from sagamesh.flask import mount as mount_into_flask
from sagamesh.psycopg import Psycopg, Tx
from sagamesh.testing import Bed, StartBed
from shop import Answer, Expired, Ordered, Stocked, committed, delivery, post, send

KEY = "8e03978e-40d5-43dd-bc93-6894a57f9324"


class Size(BaseModel):
    count: int = Field(ge=0)


class Order(BaseModel):
    size: Size


def shop() -> Service[Any]:
    service = Service("shop", Psycopg())

    def stocked(tx: Tx, name: str) -> Any:
        row = tx.db.execute("select count from item where name = %s and count > 0", [name]).fetchone()
        return row and {"count": row[0], "tenant": tx.context["tenant"]}

    @service.operation("POST /items/{name}", outcome=stocked, context=lambda request: {"tenant": "acme"})
    def order(tx: Tx[Ordered | Expired], name: str, order: Order) -> Reply:
        """Orders an item."""
        tx.db.execute("insert into item values (%s, %s)", [name, order.size.count])
        tx.publish(Ordered(name=name))
        tx.schedule(Expired(name=name), timedelta(minutes=1))
        errors = {"refused": Problem.conflict("no"), "crash": KeyError("secret"), "teapot": HTTPException(418)}
        if name in errors:
            raise errors[name]
        return Reply.created(f"/items/{name}", {"id": tx.derive_id("item")}).awaiting(name)

    return service


def order(app: Any, name: str, count: int = 0, **headers: str) -> Answer:
    lines = {name.replace("_", "-"): value for name, value in headers.items()}
    return asyncio.run(send(app, f"POST /items/{name}", {"size": {"count": count}}, lines))


def test_a_repeated_request_gets_the_first_reply_and_another_body_is_refused(start_bed: StartBed) -> None:
    bed = start_bed(shop())
    first, again, other = (
        bed.request("POST /items/pen", {"size": {"count": count}}, headers={"Idempotency-Key": KEY})
        for count in (1, 1, 2)
    )
    assert (first.status, first.headers["location"], first.published) == (201, "/items/pen", [Ordered(name="pen")])
    assert first.scheduled == [(Expired(name="pen"), timedelta(minutes=1))]
    assert (again.body, again.headers["idempotency-replayed"], again.published) == (first.body, "true", [])
    assert (other.status, other.body["type"]) == (422, "urn:mesh:problem:idempotency-key-reused")
    assert committed(bed) == (0, 1, 1)


class Door(BaseModel):
    code: SecretStr | None = Field(alias="doorCode")


class Account(BaseModel):
    password: Personal[str]
    doors: list[Door]


ACCOUNT = b'{"password": "hush-1", "doors": [{"doorCode": "hush-2"}], "answer": "hush-3", "price": 1.10}'


def accounts(user: Any = lambda request: request.headers.get("login")) -> Service[Any]:
    service = Service("shop", Psycopg())

    @service.operation("POST /accounts/{name}/{code}", secret=["answer"], user=user, batch=8)
    def sign_up(tx: Tx[Ordered], name: str, code: Secret[int], account: Account) -> dict[str, Any]:
        assert (code.get_secret_value(), account.password[:4]) == (4711004711, "hush")
        tx.publish(Ordered(name=name))
        return {"api_key": "hush-4"} if name == "vault" else {"id": tx.derive_id("account")}

    return service


async def sign_up(app: Any, key: str, name: str = "ann", body: bytes = ACCOUNT, **headers: str) -> Answer:
    return await send(app, f"POST /accounts/{name}/4711004711", body, {"idempotency-key": key, **headers})


def test_a_key_belongs_to_its_caller_and_no_secret_is_stored(start_bed: StartBed) -> None:
    def authenticate(request: Request, authorization: Annotated[str | None, Header()] = None) -> None:
        request.state.user = {"id": authorization}

    def status(key: str, body: bytes = ACCOUNT, **headers: str) -> tuple[int, bool]:
        answer = asyncio.run(sign_up(app, key, "ann", body, **headers))
        return answer.status, "idempotency-replayed" in answer.headers

    async def burst() -> list[Answer]:
        return await asyncio.gather(*(sign_up(app, "k", "vault", login=f"user-{n}") for n in range(6)))

    bed, app = start_bed(service := accounts()), FastAPI()
    mount(app, service, dependencies=[Depends(authenticate)])
    done, repeated, reused, withheld = (200, False), (200, True), (422, False), (409, False)
    assert [status(KEY, authorization=it) for it in ("hush-5", "hush-6")] == [done, repeated]
    assert status(KEY, ACCOUNT.replace(b"hush-1", b"hush-7")) == reused
    assert [status("unnamed", authorization="hush-5") for _ in range(2)] == [done, withheld]
    assert [status("k", login="ada", cookie=it) for it in ("a=1", "a=2")] == [done, repeated]
    for _ in range(2):
        assert [it.json for it in asyncio.run(burst())] == [{"api_key": "hush-4"}] * 6
    assert committed(bed) == (0, 0, 9)
    replies = "select concat(key, encode(body || encrypted_reply, 'escape')) from mesh.idempotency"
    stored = str(bed.sql(f"select request from mesh.request union all {replies}"))
    assert [it in stored for it in ("hush", "4711004711", KEY, '"price":1.10')] == [False, False, False, True], stored


def test_neither_this_library_nor_the_previous_one_repeats_the_effect_of_the_others_key(start_bed: StartBed) -> None:
    def as_before(key: str) -> str:
        fields = {"operation": "sign-up", "route": "POST /accounts/{name}/{code}", "idempotency_key": key}
        fields |= {"user_id": "ada", "credentials": ""}
        request = dumps_with_raw({**fields, "path": {"name": "ann", "code": "4711004711"}}, "body", ACCOUNT.decode())
        work = '{"effects": [[]], "reply": {"status": 201}}'
        return f"select mesh.claim_request('{request}'); select mesh.apply('{work}')"

    bed, app = start_bed(service := accounts()), application(service)
    bed.sql(as_before("old"))
    assert [asyncio.run(sign_up(app, "old", login=it)).status for it in ("ada", "acme/ada")] == [201, 409]
    assert asyncio.run(sign_up(app, "old", body=ACCOUNT.replace(b"hush-1", b"hush-7"), login="ada")).status == 422
    assert asyncio.run(sign_up(app, "new", login="acme/ada")).status == 200
    with pytest.raises(QueryCanceled, match="a newer build has done"):
        bed.sql(as_before("new"))


def test_each_mount_tells_requests_apart_by_their_query(
    start_bed: StartBed, django_shop: tuple[Any, Bed, list[Any]]
) -> None:
    def statuses(app: Any) -> list[int]:
        body, headers = {"size": {"count": 0}}, {"idempotency-key": KEY}
        return [asyncio.run(send(app, f"POST /items/pen?v={it}", body, headers)).status for it in (1, 1, 2)]

    service, _, patterns = django_shop
    patterns += urls(service, decorators=[csrf_exempt])
    assert statuses(get_asgi_application()) == [204, 204, 422]
    start_bed(service := shop())
    assert statuses(application(service)) == [201, 201, 422]

    start_bed(service := accounts(user=lambda _: flask.g.user))
    app = flask.Flask("shop")
    app.before_request(lambda: setattr(flask.g, "user", flask.request.headers["login"]))
    mount_into_flask(app, service)
    post_as = partial(app.test_client().post, "/accounts/ann/4711004711", data=ACCOUNT, content_type="application/json")
    ada, bob, again = (post_as(headers={"login": it, "idempotency-key": "k"}).json for it in ("ada", "bob", "ada"))
    assert ada == again != bob
    assert post_as(headers={"login": "ada", "idempotency-key": "k"}, query_string="v=2").status_code == 422


def test_a_refused_or_failed_request_changes_nothing(start_bed: StartBed) -> None:
    bed = start_bed(service := shop())
    answers = [order(application(service), name) for name in ("refused", "crash", "two%20words", "pen", "pen")]
    assert [answer.status for answer in answers] == [409, 500, 422, 201, 409]
    assert answers[1].headers["content-type"] == "application/problem+json"
    assert "secret" not in answers[1].text
    assert committed(bed) == (0, 1, 1)


@pytest.mark.parametrize(
    ("body", "headers", "status", "detail"),
    [
        (b'{"size": {"count": -1}}', {}, 422, "size.count: Input should be greater than or equal to 0"),
        (b"", {}, 422, "body: Input should be an object"),
        (b'{"size": ', {}, 400, "the body is no JSON"),
        (b'{"size": NaN}', {}, 400, "the body is no JSON"),
        (b'"\xff"', {}, 400, "the body is no JSON"),
        (b"{}", {"content-type": "text/plain"}, 415, "the body must be application/json"),
        (b" " * 300_000, {}, 413, "the body has more than"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_bad_request_is_told_its_fault(body: bytes, headers: dict[str, str], status: int, detail: str) -> None:
    answer = post(shop(), "/items/pen", body, headers=headers)
    assert (answer.status, answer.json["detail"][: len(detail)]) == (status, detail)


def test_a_body_with_a_byte_order_mark_is_read(start_bed: StartBed) -> None:
    start_bed(service := shop())
    assert post(service, "/items/pen", b'\xef\xbb\xbf{"size":\r\n{"count": 1}}\r\n').status == 201


def test_a_client_waits_for_the_outcome_or_gets_the_reply_in_time(start_bed: StartBed) -> None:
    bed = start_bed(service := shop())
    late = order(application(service), "pen", prefer="wait=1", idempotency_key=KEY)
    assert (late.status, "preference-applied" in late.headers) == (201, False)
    bed.sql("update item set count = 3")
    again = order(application(service), "pen", prefer="wait=60", idempotency_key=KEY)
    assert (again.status, again.json) == (200, {"count": 3, "tenant": "acme"})
    assert again.headers["preference-applied"] == "wait=60"


def test_an_operation_may_wait_unasked_and_answer_a_failed_flow_with_any_status(start_bed: StartBed) -> None:
    class Note(BaseModel):
        text: str = ""

    def refusal(tx: Tx, how: str) -> Reply:
        if how == "problem":
            raise Problem.conflict("sold out")
        return Reply(402, {"error": "declined"})

    start_bed(service := Service("shop", Psycopg()))

    @service.operation("POST /checkout/{how}", outcome=refusal, wait="30s")
    def check_out(tx: Tx, how: str, note: Note) -> Reply:
        return Reply.accepted("pending").awaiting(how)

    # The body is left out, because its only field is optional.
    problem, reply = (post(service, f"/checkout/{how}", b"") for how in ("problem", "reply"))
    assert (problem.status, problem.json["detail"], "preference-applied" in problem.headers) == (409, "sold out", False)
    assert (reply.status, reply.json, reply.headers["content-type"]) == (402, {"error": "declined"}, "application/json")


def test_the_first_wait_counts_and_quoted_text_neither_hides_nor_supplies_one() -> None:
    assert {wait_seconds(it) for it in ["wait=5", 'respond-async, WAIT = "5"; x=1', "wait=5, wait=9"]} == {5}
    assert {wait_seconds(it) for it in ["", "wait", "wait=-1", "wait=1.5", "await=5", "x; wait=5"]} == {0}
    assert wait_seconds("wait=" + "9" * 5000) == 60
    chance = random.Random(1)
    for wait in range(1, 300):
        text = "".join(chance.choices([",", ";", "wait=7", '\\"', "\\\\", " "], k=chance.randrange(9)))
        assert wait_seconds(f'note="{text}", wait={wait}') == min(wait, 60)


def test_fastapi_authenticates_and_documents_operations_and_lets_the_sidecar_pass(start_bed: StartBed) -> None:
    def authenticate(authorization: Annotated[str, Header()] = "") -> None:
        if authorization != "Bearer ada":
            raise HTTPException(401)

    bed, app = start_bed(service := shop()), FastAPI(dependencies=[Depends(authenticate)])

    @service.subscriber()
    def stock(tx: Tx, event: Ordered) -> None:
        pass

    mount(app, service)
    assert order(app, "pen").status == 401
    assert order(app, "teapot", authorization="Bearer ada").status == 418
    assert order(app, "pen", authorization="Bearer ada").status == 201
    assert asyncio.run(send(app, "POST /mesh/subscribers/stock", delivery(bed, "stock", "pen"))).status == 200
    assert committed(bed) == (1, 1, 1)

    assert list(app.openapi()["paths"]) == ["/items/{name}"]
    documented = app.openapi()["paths"]["/items/{name}"]["post"]
    body = documented["requestBody"]["content"]["application/json"]["schema"]
    assert (documented["description"], body["properties"]["size"]["required"]) == ("Orders an item.", ["count"])

    with pytest.raises(DeclarationError, match="mount shop after its operations"):

        @service.operation("POST /late")
        def late(tx: Tx) -> None:
            pass


@pytest.fixture
def django_shop(start_bed: StartBed) -> Iterator[tuple[Service[Any], Bed, list[Any]]]:
    service, urlconf = Service("shop", Django()), ModuleType("urls")
    patterns = urlconf.__dict__["urlpatterns"] = []

    @service.operation("POST /items/{name}")
    def order(tx: DjangoTx[Ordered], name: str) -> None:
        tx.publish(Ordered(name=name))
        if name == "unknown":
            raise Http404

    @service.subscriber()
    def stock(tx: DjangoTx[Stocked], event: Ordered) -> None:
        tx.publish(Stocked(name=event.name))

    with override_settings(ROOT_URLCONF=urlconf):
        yield service, start_bed(service), patterns


def test_django_asks_clients_for_a_csrf_token_and_not_the_sidecar(django_shop: tuple[Any, Bed, list[Any]]) -> None:
    service, bed, patterns = django_shop
    patterns += urls(service)
    app = get_asgi_application()
    assert order(app, "pen").status == 403
    assert asyncio.run(send(app, "POST /mesh/subscribers/stock", delivery(bed, "stock", "pen"))).status == 200
    assert committed(bed) == (1, 0, 1)


def test_django_answers_its_own_errors_after_the_rollback(django_shop: tuple[Any, Bed, list[Any]]) -> None:
    service, bed, patterns = django_shop
    patterns += urls(service, decorators=[csrf_exempt])
    app = get_asgi_application()
    assert [order(app, name).status for name in ("unknown", "pen")] == [404, 204]
    assert asyncio.run(send(app, "GET /items/pen")).headers["allow"] == "POST"
    assert committed(bed) == (0, 0, 1)


def test_raw_json_joins_an_object_as_it_was_written() -> None:
    fields = {"path": {"id": 'a"}'}, "rerun": None}
    expected = r'{"path": {"id": "a\"}"}, "rerun": null, "body": {"price":1.10}}'
    assert dumps_with_raw(fields, "body", '{"price":1.10}') == expected
    assert dumps_with_raw({}, "body", "null") == '{"body": null}'
