"""The round trips that psycopg's adapters share between the library's calls, the begin and the commit."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest

from adapters import Adapter, styled
from sagamesh import Service, Tx
from sagamesh.psycopg import AsyncPsycopg, Psycopg
from sagamesh.testing import StartBed
from shop import Ordered, Stocked, post, until

pytestmark = pytest.mark.parametrize("adapter", [Psycopg, AsyncPsycopg])

TEXT = "'); commit; -- \\' $1 $$ %s \"é😀"
DYING = b"""
    create function die() returns trigger language plpgsql as
    'begin perform pg_terminate_backend(pg_backend_pid()), pg_sleep(60); return new; end';
    create trigger in_apply after insert on mesh.outbox
    for each row when (new.partition_key = 'apply') execute function die();
    create constraint trigger in_commit after insert on mesh.outbox initially deferred
    for each row when (new.partition_key = 'commit') execute function die()
"""


def shop(adapter: Adapter) -> Service[Any]:
    async def order(tx: Tx[Any, Stocked], body: Ordered) -> dict[str, str]:
        tx.publish(Stocked(name=body.name))
        return {"text": TEXT}

    mesh = Service("shop", adapter())
    mesh.operation("POST /orders")(styled(mesh, order))
    return mesh


def test_values_stay_exact_and_a_failed_apply_is_no_lost_commit(start_bed: StartBed, adapter: Adapter) -> None:
    mesh = shop(adapter)
    bed = start_bed(mesh)
    with psycopg.connect(bed.url) as db:
        db.execute(DYING)
    assert "does not answer" in post(mesh, "/orders", {"name": "apply"}, bed).text
    assert "may have been done" in post(mesh, "/orders", {"name": "commit"}, bed).text
    for replayed in (None, "true"):
        answer = post(mesh, "/orders", {"name": "fine"}, bed, headers={"idempotency-key": "a"})
        assert (answer.json, answer.headers.get("idempotency-replayed")) == ({"text": TEXT}, replayed)


def test_a_transaction_has_begun_while_its_claim_waits_for_a_lock(start_reused_bed: StartBed, adapter: Adapter) -> None:
    mesh = shop(adapter)
    bed = start_reused_bed(mesh)
    database: Any = mesh.database
    with ThreadPoolExecutor(1) as threads, psycopg.connect(bed.url) as holder:
        holder.execute("lock mesh.idempotency")
        answer = threads.submit(post, mesh, "/orders", {"name": "pen"}, bed, headers={"idempotency-key": "waiting"})
        until(lambda: any(it.has_begun for it in list(database._sentinel._watches)))
    assert answer.result().status == 200
