"""A service works under OpenTelemetry's instrumentation of psycopg, SQLAlchemy and Django, with their SQL comments."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from django.core.asgi import get_asgi_application
from django.test import override_settings
from opentelemetry.sdk.trace import TracerProvider

from adapters import Adapter, execute, savepoint, scalar, styled
from sagamesh import Service, Tx
from sagamesh._database import run
from sagamesh._sharing import Sharing
from sagamesh.asgi import application
from sagamesh.django import Django, urls
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy
from sagamesh.testing import StartBed
from shop import Ordered, Stocked, delivery, post, send
from test_batches import Shop

INSTRUMENTORS = {"psycopg": "PsycopgInstrumentor", "sqlalchemy": "SQLAlchemyInstrumentor"}
DJANGO_COMMENTER = "opentelemetry.instrumentation.django.middleware.sqlcommenter_middleware.SqlCommenter"


@pytest.fixture(autouse=True)
def _instrumented(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with ExitStack() as stack:
        for module, name in INSTRUMENTORS.items():
            instrumentor = getattr(import_module(f"opentelemetry.instrumentation.{module}"), name)()
            # The instrumentation has not declared its support of SQLAlchemy 2.1.
            instrumentor.instrument(tracer_provider=TracerProvider(), enable_commenter=True, skip_dep_check=True)
            stack.callback(instrumentor.uninstrument)
        # An application is instrumented before it imports the library.
        for module, name in [("sqlalchemy", "create_engine"), ("sqlalchemy.ext.asyncio", "create_async_engine")]:
            monkeypatch.setattr(f"sagamesh.sqlalchemy.{name}", getattr(import_module(module), name))
        yield


@pytest.mark.parametrize(
    ("adapter", "tag"),
    [
        (Psycopg, "dbapi_level"),
        (AsyncPsycopg, "dbapi_level"),
        (SQLAlchemy, "db_framework"),
        (AsyncSQLAlchemy, "db_framework"),
        (Django, "route='mesh/"),
    ],
)
def test_deliveries_share_a_transaction_record_their_rows_and_follow_savepoints(
    start_bed: StartBed, monkeypatch: pytest.MonkeyPatch, adapter: Adapter, tag: str
) -> None:
    async def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
        assert tag in await scalar(tx.db, "select current_query()")
        await execute(tx.db, f"update item set count = 1 where name = '{event.name}';")
        if event.name == "saved":
            with suppress(KeyError):
                async with savepoint(tx.db):
                    tx.publish(Stocked(name="dropped"))
                    raise KeyError
            await execute(tx.db, "savepoint own")
            tx.publish(Stocked(name="dropped"))
            await execute(tx.db, "rollback to own;")
        tx.publish(Stocked(name=event.name))

    async def noting(db: Any, function: str, *arguments: str) -> str:
        called.append(function)
        return await select(db, function, *arguments)

    service, called = Service("shop", adapter(), batch=8), list[str]()
    service.subscriber()(styled(service, stock))
    service.capture("item", keys={"name": "name"}, as_found=True)
    bed, select = start_bed(service), service.database.select
    monkeypatch.setattr(service.database, "select", noting)
    bed.sql("insert into item (name) values ('ink'), ('pen'), ('saved')")
    with override_settings(ROOT_URLCONF=tuple(urls(service)), MIDDLEWARE=[DJANGO_COMMENTER]):
        app = get_asgi_application() if adapter is Django else application(service)
        for names in (["saved"], ["ink", "pen"]):
            answer = bed._wait(send(app, "POST /mesh/subscribers/stock", [delivery(bed, "stock", it) for it in names]))
            assert (answer.status, len(answer.json["handler_ms"])) == (200, len(names))
    assert bed.sql("select partition_key from mesh.outbox order by 1") == [("ink",), ("pen",), ("saved",)]
    assert called.count("record_rows") == 3
    assert post(service, "/mesh/health/program", {}, bed).status == 204


@pytest.mark.parametrize("adapter", [Psycopg, AsyncPsycopg, SQLAlchemy, AsyncSQLAlchemy, Django])
def test_requests_share_a_transaction_and_a_publisher_publishes(
    start_reused_bed: StartBed, monkeypatch: pytest.MonkeyPatch, adapter: Adapter
) -> None:
    async def publish() -> None:
        async with shop.service.database.transaction() as db, shop.importer.within(db)._inner as tx:
            tx.publish(Stocked(name="imported"))

    monkeypatch.setenv("TESTKIT_PATIENT", "1")
    monkeypatch.setattr(Sharing, "start", lambda _, ready, now: 3 if ready >= 3 else 0)
    shop = Shop(adapter(), start_reused_bed)
    answers = shop.together(shop.request("lone", route="alone"), *map(shop.request, "abc"))
    assert ([it.status for it in answers], shop.transactions()) == ([200] * 4, 2)
    shop.bed._wait(run(publish(), is_async=shop.service.database.is_async))
    assert shop.bed.sql("select count(*) from mesh.outbox") == [(5,)]


def test_migrate_runs_its_file_as_it_is(
    start_reused_bed: StartBed, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    service = Service("shop", Psycopg(), schema=tmp_path / "schema.sql")
    bed = start_reused_bed(service)
    monkeypatch.setenv("MESH_DATABASE_URL", bed.url)
    monkeypatch.setattr(sys, "argv", ["shop", "migrate"])
    for text in ("\n", "/* No tables yet. */", "select 1;\ninsert into item values ('100% %s é'); -- the end"):
        (tmp_path / "schema.sql").write_text(text, encoding="utf-8")
        service.main()
    assert bed.sql("select name from item") == [("100% %s é",)]
