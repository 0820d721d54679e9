"""The statements that psycopg's adapters send for the library, and a handler's use of the driver beside them."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any
from uuid import uuid4

import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from adapters import Adapter, styled
from sagamesh import Service, Tx
from sagamesh._database import invoke
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.testing import StartBed
from shop import Ordered, Stocked, committed, delivery, post, until

pytestmark = pytest.mark.parametrize("adapter", [Psycopg, AsyncPsycopg])

TEXT = "'); commit; -- \\' $1 $$ %s \"é😀"
DYING = """
    create function die() returns trigger language plpgsql as
    'begin perform pg_terminate_backend(pg_backend_pid()), pg_sleep(60); return new; end';
    create trigger in_apply after insert on mesh.outbox
    for each row when (new.partition_key = 'apply') execute function die();
    create constraint trigger in_commit after insert on mesh.outbox initially deferred
    for each row when (new.partition_key = 'commit') execute function die()
"""
# From the next lost commit on, the database awaits its recovery, as after a restart. A sequence outlasts the rollback.
RESTARTING = """
    create sequence public.restarts;
    create or replace function die() returns trigger language plpgsql as
    $$begin perform nextval('public.restarts'), pg_terminate_backend(pg_backend_pid()), pg_sleep(60); return new; end$$;
    create or replace function mesh.awaits_recovery() returns boolean language sql as
    'select is_called from public.restarts'
"""


def shop(adapter: Adapter) -> Service[Any]:
    async def order(tx: Tx[Any, Stocked], body: Ordered) -> dict[str, str]:
        tx.publish(Stocked(name=body.name))
        return {"text": TEXT}

    service = Service("shop", adapter())
    service.operation("POST /orders")(styled(service, order))
    return service


def test_values_stay_exact_and_a_failed_apply_is_no_lost_commit(start_bed: StartBed, adapter: Adapter) -> None:
    service = shop(adapter)
    bed = start_bed(service)
    with psycopg.connect(bed.url) as db:
        db.execute(DYING)
    assert "does not answer" in post(service, "/orders", {"name": "apply"}, bed).text
    assert "may have been done" in post(service, "/orders", {"name": "commit"}, bed).text
    keyed = post(service, "/orders", {"name": "commit"}, bed, headers={"idempotency-key": "lost"})
    assert (keyed.status, keyed.json["type"]) == (503, "urn:mesh:problem:outcome-unknown")
    key = str(uuid4())
    for replayed in (None, "true"):
        answer = post(service, "/orders", {"name": "fine"}, bed, headers={"idempotency-key": key})
        assert (answer.json, answer.headers.get("idempotency-replayed")) == ({"text": TEXT}, replayed)

    with psycopg.connect(bed.url) as db:
        db.execute(RESTARTING)
    for problem in ("outcome-unknown", "unavailable"):
        answer = post(service, "/orders", {"name": "commit"}, bed, headers={"idempotency-key": "restart"})
        assert (answer.status, answer.json["type"]) == (503, f"urn:mesh:problem:{problem}")


@pytest.mark.parametrize("kind", ["Cursor", "ClientCursor", "RawCursor"])
def test_the_library_binds_its_values_and_prepares_nothing(start_reused_bed: StartBed, adapter: Any, kind: str) -> None:
    async def stock(tx: Tx[Any], event: Ordered) -> None:
        seen.extend(bed.sql("select query from pg_stat_activity where pid = %s", [tx.db.info.backend_pid]))
        prepared = await invoke(tx.db.execute, "select from pg_prepared_statements", prepare=False)
        assert prepared.rowcount == 0

    service, seen = Service("shop", adapter()), list[Any]()
    service.subscriber()(styled(service, stock))
    bed = start_reused_bed(service)
    pool: Any = AsyncConnectionPool if adapter.is_async else ConnectionPool
    options = {"cursor_factory": getattr(psycopg, "Async" * adapter.is_async + kind), "prepare_threshold": 0}
    service.database = adapter(pool(bed.url, min_size=1, open=False, kwargs=options))
    assert post(service, "/mesh/subscribers/stock", delivery(bed, "stock", "pen"), bed).status == 200
    assert seen[0][0].startswith("select mesh.claim_all($1)")


def test_a_handler_can_copy_and_read_through_a_cursor_on_the_server(start_reused_bed: StartBed, adapter: Any) -> None:
    copying, reading = "copy item (name) from stdin", "select name from item order by name desc limit 1"

    def blocking(tx: Tx[Any, Stocked], event: Ordered) -> None:
        with tx.db.cursor().copy(copying) as copy:
            copy.write_row([event.name])
        with tx.db.cursor("names") as cursor:
            tx.publish(Stocked(name=cursor.execute(reading).fetchone()[0]))

    async def awaiting(tx: Tx[Any, Stocked], event: Ordered) -> None:
        async with tx.db.cursor().copy(copying) as copy:
            await copy.write_row([event.name])
        async with tx.db.cursor("names") as cursor:
            await cursor.execute(reading)
            tx.publish(Stocked(name=(await cursor.fetchone())[0]))

    service = Service("shop", adapter())
    service.subscriber("stock")(awaiting if adapter.is_async else blocking)
    bed = start_reused_bed(service)
    events = [delivery(bed, "stock", it) for it in "abc"]
    assert "COPY" in post(service, "/mesh/subscribers/stock", events, bed).json["runs_alone"]
    for event in events:
        post(service, "/mesh/subscribers/stock", event, bed)
    assert committed(bed) == (3, 3, 3)
    assert bed.sql("select partition_key from mesh.outbox order by 1") == [("a",), ("b",), ("c",)]


def test_a_transaction_has_begun_while_its_claim_waits_for_a_lock(start_reused_bed: StartBed, adapter: Adapter) -> None:
    service = shop(adapter)
    bed = start_reused_bed(service)
    database: Any = service.database
    with ThreadPoolExecutor(1) as threads, psycopg.connect(bed.url) as holder:
        holder.execute("lock mesh.idempotency")
        answer = threads.submit(post, service, "/orders", {"name": "pen"}, bed, headers={"idempotency-key": "waiting"})
        until(lambda: any(it.has_begun for it in list(database._sentinel._watches)))
    assert answer.result().status == 200
