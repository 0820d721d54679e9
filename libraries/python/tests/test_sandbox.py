"""In a sandbox, the library works on the sandbox's database, and refuses any other."""

import asyncio
import json
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from uuid import uuid4

import pytest
from django.http import HttpResponse
from django.test import RequestFactory, override_settings

from adapters import ADAPTERS, Adapter, execute
from sagamesh import Service
from sagamesh._database import run
from sagamesh.asgi import RecordRequests
from sagamesh.django import Django, record_requests
from sagamesh.psycopg import Psycopg
from sagamesh.testing import StartBed
from shop import Stocked, committed, post, send
from test_batches import Own, Shop

VARIABLE = "MESH_SANDBOX_DATABASE"

with_an_own_adapter_too = pytest.mark.parametrize("adapter", [*ADAPTERS, Own])


def name_of(url: str) -> str:
    return urlsplit(url).path[1:]


def refusal(url: str) -> str:
    remedy = "let it take its database's address from MESH_DATABASE_URL when that is set"
    return f"this is a sandbox, but the program is connected to the database {name_of(url)}: {remedy}"


@with_an_own_adapter_too
def test_no_work_commits_on_another_database(
    start_reused_bed: StartBed, monkeypatch: pytest.MonkeyPatch, adapter: Adapter
) -> None:
    async def publish_and_commit_anyway() -> None:
        with suppress(Exception):
            async with shop.service.database.transaction() as db:
                await execute(db, "insert into item (name) values ('imported')")
                try:
                    async with shop.importer.within(db)._inner as tx:
                        tx.publish(Stocked(name="imported"))
                except RuntimeError as error:
                    errors.append(str(error))

    def work() -> list[Any]:
        shop.bed._wait(run(publish_and_commit_anyway(), is_async=shop.service.database.is_async))
        health = post(shop.service, "/mesh/health/program", {}, shop.bed)
        return [health, shop.deliver("pen"), *shop.together(shop.request("ink", route="alone"))]

    shop, errors = Shop(adapter(), start_reused_bed), list[str]()
    monkeypatch.setenv(VARIABLE, "sandbox_1")
    why = refusal(shop.bed.url)
    assert [(it.status, why in it.text) for it in work()] == [(503, True), (500, True), (503, True)]
    assert shop.deliver("a", "b").json["handler_ms"] == []
    assert (errors, shop.runs, committed(shop.bed)) == ([why], [], (0, 0, 0))

    monkeypatch.setenv(VARIABLE, name_of(shop.bed.url))
    assert [it.status for it in work()] == [501 if adapter is Own else 204, 200, 200]
    assert committed(shop.bed) == (1, 3, 3)


@with_an_own_adapter_too
def test_describe_connects(
    mesh_database: Callable[[str], str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, adapter: Adapter
) -> None:
    def describe(url: str) -> None:
        service = Service("shop", adapter())
        undo = service.database.redirect(url)
        try:
            service.main()
        finally:
            undo()

    # This database has no schema `mesh`.
    url, file = urlsplit(mesh_database("shop"))._replace(path="/postgres").geturl(), tmp_path / "description.json"
    monkeypatch.setenv("MESH_DESCRIPTION", str(file))
    monkeypatch.setenv(VARIABLE, "sandbox_1")
    with pytest.raises(SystemExit) as ended:
        describe(url)
    assert ended.value.code == refusal(url)
    with pytest.raises(SystemExit, match=r"this is a sandbox, but the program cannot connect .*missing"):
        describe(urlsplit(url)._replace(path="/missing").geturl())
    assert not file.exists()
    monkeypatch.setenv(VARIABLE, "postgres")
    describe(url)
    assert json.loads(file.read_text())["service"] == "shop"


def test_migrate_changes_no_other_database(
    start_reused_bed: StartBed, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "schema.sql").write_text("insert into item (name) values ('seeded')")
    service = Service("shop", Psycopg(), schema=tmp_path / "schema.sql")
    bed = start_reused_bed(service)
    monkeypatch.setenv("MESH_MIGRATION_DATABASE_URL", bed.url)
    monkeypatch.setattr(sys, "argv", ["shop", "migrate"])
    monkeypatch.setenv(VARIABLE, "sandbox_1")
    with pytest.raises(SystemExit) as ended:
        service.main()
    assert (ended.value.code, committed(bed)) == (refusal(bed.url), (0, 0, 0))
    monkeypatch.setenv(VARIABLE, name_of(bed.url))
    service.main()
    assert committed(bed) == (0, 1, 0)


@override_settings(ROOT_URLCONF=())
def test_a_replayed_request_is_refused_before_its_route_runs(
    start_reused_bed: StartBed, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def route(_scope: Any, _receive: Any, respond: Any) -> None:
        await respond({"type": "http.response.start", "status": 200, "headers": []})

    async def view(_request: Any) -> HttpResponse:
        return HttpResponse()

    def answers() -> set[tuple[int, str]]:
        request = RequestFactory().post("/", headers=rerun)
        of_django = [record_requests(lambda _: HttpResponse())(request), asyncio.run(record_requests(view)(request))]
        of_asgi = asyncio.run(send(RecordRequests(route), "POST /", {}, rerun))
        return {(of_asgi.status, of_asgi.text), *((it.status_code, it.content.decode()) for it in of_django)}

    service = Service("shop", Django())
    service.publisher("till", Stocked, recorded=True)
    bed = start_reused_bed(service)
    rerun = {"mesh-rerun": json.dumps({"publisher": "till", "rerun": str(uuid4()), "context": {}, "caller": None})}
    monkeypatch.setenv("MESH_SANDBOX", "replay")
    monkeypatch.setenv(VARIABLE, "sandbox_1")
    assert answers() == {(503, refusal(bed.url))}
    monkeypatch.setenv(VARIABLE, name_of(bed.url))
    assert answers() == {(200, "")}
