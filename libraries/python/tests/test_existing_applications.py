"""An application keeps its framework, its isolation level, its way to log in, and the version of its ORM."""

import json
import subprocess
import sys
from operator import methodcaller
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import psycopg
import pytest
from django.db import connections
from flask import Flask, abort, current_app, request
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from werkzeug.test import Client

from adapters import Adapter, every_adapter, execute, scalar, styled
from sagamesh import Reply, Service, caller, wsgi
from sagamesh._database import run
from sagamesh.django import Django, database_settings
from sagamesh.flask import RecordRequests, mount
from sagamesh.psycopg import AsyncPsycopg, Psycopg, Tx
from sagamesh.sqlalchemy import engine_url
from sagamesh.testing import StartBed
from shop import Ordered, Stocked, committed, delivery, post

LEVEL = "current_setting('transaction_isolation')"
LOOPBACK = {"REMOTE_ADDR": "127.0.0.1"}


def test_flask_authenticates_operations_records_routes_and_lets_the_sidecar_pass(start_bed: StartBed) -> None:
    bed, app = start_bed(service := Service("shop", Psycopg())), Flask("store")
    till, seen = service.publisher("till", Stocked, recorded=True), []

    @service.subscriber()
    def stock(tx: Tx, event: Ordered) -> None:
        seen.append(current_app.name)

    @service.operation("POST /items/{name}")
    def order(tx: Tx[Ordered], name: str) -> Reply:
        tx.publish(Ordered(name=name))
        return abort(418) if name == "teapot" else Reply.created(f"/items/{name}", request.args["via"])

    @app.before_request
    def authenticate() -> None:
        caller().id = request.headers.get("user") or abort(401)

    @app.post("/stock/<name>/<token>")
    def restock(name: str, token: str) -> Any:
        with psycopg.connect(bed.url) as db, till.within(db) as tx:
            tx.publish(Stocked(name=name))
        return request.get_json()

    mount(app, service)
    vars(app)["wsgi_app"] = RecordRequests(app.wsgi_app)
    client, ann = app.test_client(), {"user": "ann"}
    assert [client.post("/items/teapot", headers=it).status_code for it in ({}, ann)] == [401, 418]
    assert committed(bed)[2] == 0
    created = client.post("/items/pen?via=web", headers=ann)
    assert (created.status_code, created.json, created.location, committed(bed)[2]) == (201, "web", "/items/pen", 1)

    sent = client.post("/mesh/subscribers/stock", json=delivery(bed, "stock", "pen"), environ_base=LOOPBACK)
    assert (sent.status_code, seen) == (200, ["store"])

    assert client.post("/stock/ink/t0k", json={"count": 2}, headers=ann).json == {"count": 2}
    record = json.loads(bed.sql("select request::text from mesh.request where request::text like '%%ink%%'")[0][0])
    recorded = [record[f"mesh.{part}"] for part in ("segments", "caller", "body")]
    assert recorded == [["stock", "ink", "redacted"], "ann", {"count": 2}]


def test_any_wsgi_application_keeps_its_other_routes(start_bed: StartBed) -> None:
    start_bed(service := Service("shop", Psycopg()))

    @service.operation("PUT /items/{name}")
    def rename(tx: Tx, name: str) -> str:
        return name

    def own(_: Any, start_response: Any) -> list[bytes]:
        start_response("200 OK", [])
        return [b"mine"]

    client = Client(wsgi.application(service, own))
    assert (client.put("/items/a%2Fb").json, client.get("/items/a").text) == ("a/b", "mine")
    below_path = {"SCRIPT_NAME": "/shop", "RAW_URI": "/shop/items/a%2Fb"}
    assert client.put("/items/a%2Fb", environ_overrides=below_path).json == "a/b"
    assert client.put("/items/a", data=b" " * 300_000).status_code == 413
    assert Client(wsgi.application(service)).get("/items/a").status_code == 405


def choose_serializable(service: Service[Any], url: str) -> None:
    """Sets the level as an application does in its own code."""
    kind: Any = type(service.database)
    if kind is Django:
        connections.settings["default"]["OPTIONS"] = {"isolation_level": psycopg.IsolationLevel.SERIALIZABLE}
    elif kind in (Psycopg, AsyncPsycopg):
        pool: Any = AsyncConnectionPool if kind.is_async else ConnectionPool
        configure = methodcaller("set_isolation_level", psycopg.IsolationLevel.SERIALIZABLE)
        service.database = kind(pool(url, min_size=1, open=False, configure=configure))
    else:
        create: Any = create_async_engine if kind.is_async else create_engine
        service.database = kind(create(engine_url(url), isolation_level="SERIALIZABLE"))


@every_adapter
@pytest.mark.parametrize("level", ["repeatable read", "serializable"])
def test_handlers_keep_the_application_s_level_and_a_conflict_uses_no_attempt(
    start_bed: StartBed, adapter: Adapter, level: str
) -> None:
    async def sell(tx: Tx, name: str) -> None:
        levels.append(await scalar(tx.db, f"select {LEVEL}"))
        left = await scalar(tx.db, "select count from item")
        if len(levels) % 2:
            bed.sql("update item set count = count - 1")
        await execute(tx.db, f"update item set count = {left - 1}")

    async def stock(tx: Tx, event: Ordered) -> None:
        await sell(tx, event.name)

    service, levels = Service("shop", adapter()), list[str]()
    service.subscriber()(styled(service, stock))
    service.operation("POST /sales/{name}")(styled(service, sell))
    bed = start_bed(service)
    bed.sql("insert into item values ('seat', 4)")
    if level == "serializable":
        choose_serializable(service, bed.url)
    else:
        bed.sql(f"alter database {bed.url.rpartition('/')[2]} set default_transaction_isolation = '{level}'")

    events = [delivery(bed, "stock", name) for name in ("ink", "pen")]
    assert level in post(service, "/mesh/subscribers/stock", events, bed).json["runs_alone"]
    lost, repeated = (post(service, "/mesh/subscribers/stock", events[0], bed) for _ in range(2))
    assert (lost.status, lost.headers["mesh-conflict"], repeated.status) == (429, "true", 200)
    assert bed.request("POST /sales/seat").status == 204
    assert (levels, bed.sql("select count from item")) == ([level] * 4, [(0,)])


@every_adapter
def test_each_new_connection_reads_the_password_file(
    start_bed: StartBed, adapter: Adapter, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bed, file = start_bed(Service("shop", Psycopg())), tmp_path / "pass word"
    server = urlsplit(bed.url)
    role = server.username
    url = f"postgres://{role}@{server.hostname}:{server.port}{server.path}?password_file={quote(str(file))}"
    monkeypatch.setenv("MESH_DATABASE_URL", url)
    database: Any = adapter()
    if adapter is Django:
        monkeypatch.setitem(connections.settings, "other", {**connections.settings["default"], **database_settings()})
        database = Django("other")

    async def log_in() -> None:
        async with database.transaction() as db:
            assert await scalar(db, "select current_user") == role

    others = "from pg_stat_activity where datname = current_database() and usename = user and pid <> pg_backend_pid()"
    with psycopg.connect(bed.url, autocommit=True) as owner:
        try:
            for password in ["first&=%", "sécond"]:
                owner.execute(f"alter role {role} password '{password}'")
                file.write_text(f"{password}\r\n", "utf-8")
                owner.execute(f"select pg_terminate_backend(pid, 60000) {others}")
                bed._wait(run(log_in(), is_async=database.is_async))
        finally:
            owner.execute(f"alter role {role} password '{server.password}'")
    bed._wait(database.close())


def test_an_old_sqlalchemy_is_named() -> None:
    program = "import sqlalchemy; sqlalchemy.__version__ = '1.4.54'; import sagamesh.sqlalchemy"
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, cwd="src")
    assert "needs SQLAlchemy 2.0.20 or newer, and 1.4.54 is installed" in ended.stderr
