"""On every adapter, the claim, the rows and the events are one commit, whatever the handler does."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
from django.db import transaction
from sqlalchemy import text

from adapters import Adapter, every_adapter, execute
from sagamesh import Service, Tx
from sagamesh._database import drive, invoke
from sagamesh.django import Django
from sagamesh.psycopg import Psycopg
from sagamesh.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy
from sagamesh.testing import Bed, StartBed
from shop import Ordered, Stocked, committed, delivery, post


def start(start_bed: StartBed, adapter: Adapter, misdeed: Callable[[Any], Any]) -> tuple[Service[Any], Bed]:
    """The subscriber `stock` inserts a row, publishes, and then calls `misdeed` unless the item is `fine`."""
    service = Service("shop", adapter())

    async def stock(tx: Tx[Any, Stocked], event: Ordered) -> None:
        await execute(tx.db, f"insert into item (name) values ('{event.name}')")
        tx.publish(Stocked(name=event.name))
        if event.name != "fine":
            await invoke(misdeed, tx.db)

    def blocking(tx: Tx[Any, Stocked], event: Ordered) -> None:
        drive(stock(tx, event))

    service.subscriber("stock", batch=4)(stock if service.database.is_async else blocking)
    return service, start_bed(service)


async def swallow_an_error(db: Any) -> None:
    with suppress(Exception):
        await execute(db, "insert into item values ('negative', -1)")


async def roll_back_and_commit_more(db: Any) -> None:
    await invoke(db.rollback)
    await execute(db, "insert into item (name) values ('more')")
    await invoke(db.commit)


async def commit_in_sql(db: Any) -> None:
    await execute(db, "commit")


async def commit_in_sql_and_swallow_the_error(db: Any) -> None:
    with suppress(Exception):
        await execute(db, "set constraints all immediate")
        await execute(db, "commit")


async def roll_back_in_sql(db: Any) -> None:
    await execute(db, "rollback")


async def commit_the_connection(db: Any) -> None:
    connection = await invoke(db.connection) if callable(db.connection) else db
    await invoke(connection.commit)


MISDEEDS = [
    swallow_an_error,
    roll_back_and_commit_more,
    commit_in_sql,
    commit_in_sql_and_swallow_the_error,
    roll_back_in_sql,
    commit_the_connection,
]


@every_adapter
def test_a_handler_that_ends_its_transaction_commits_nothing(start_bed: StartBed, adapter: Adapter) -> None:
    current: list[Callable[[Any], Any]] = []
    service, bed = start(start_bed, adapter, lambda db: current[-1](db))
    for misdeed in MISDEEDS:
        current.append(misdeed)
        answer = post(service, "/mesh/subscribers/stock", delivery(bed, "stock", "pen"), bed)
        assert answer.status in (422, 500), misdeed.__name__
        assert "transaction" in answer.text.lower() or "atomic" in answer.text, misdeed.__name__
        assert committed(bed) == (0, 0, 0), misdeed.__name__

    twice = delivery(bed, "stock", "fine")
    assert [post(service, "/mesh/subscribers/stock", twice, bed).status for _ in range(2)] == [200, 200]
    assert committed(bed) == (1, 1, 1)


@pytest.mark.parametrize("adapter", [SQLAlchemy, AsyncSQLAlchemy])
def test_the_commit_of_a_session_only_flushes(start_bed: StartBed, adapter: Adapter) -> None:
    seen = []

    async def commit(db: Any) -> None:
        await invoke(db.commit)
        seen.append(committed(bed))

    service, bed = start(start_bed, adapter, commit)
    assert post(service, "/mesh/subscribers/stock", delivery(bed, "stock", "pen"), bed).status == 200
    assert (seen, committed(bed)) == ([(0, 0, 0)], (1, 1, 1))


def test_a_django_handler_that_asks_for_a_rollback_fails(start_bed: StartBed) -> None:
    service, bed = start(start_bed, Django, lambda _: transaction.set_rollback(True))
    answer = post(service, "/mesh/subscribers/stock", delivery(bed, "stock", "pen"), bed)
    assert (answer.status, committed(bed)) == (500, (0, 0, 0))


def test_a_batch_is_one_commit_and_skips_what_is_claimed(start_bed: StartBed) -> None:
    service, bed = start(start_bed, Psycopg, lambda db: db.execute("select 1 / (3 - count(*)) from item"))
    pen, ink, pad = (delivery(bed, "stock", name) for name in ("pen", "ink", "pad"))
    failed = post(service, "/mesh/subscribers/stock", [pen, ink, pad])
    assert (failed.json, committed(bed)) == ({"handler_ms": []}, (0, 0, 0))
    assert post(service, "/mesh/subscribers/stock", pen).status == 200
    assert (post(service, "/mesh/subscribers/stock", [pen, ink]).status, committed(bed)) == (200, (2, 2, 2))


@every_adapter
def test_a_lost_connection_uses_no_attempt(start_bed: StartBed, adapter: Adapter) -> None:
    others = "select pg_terminate_backend(pid, 5000) from pg_stat_activity where datname = current_database()"
    service, bed = start(
        start_bed, adapter, lambda _: bed.sql(f"{others} and usename = user and pid <> pg_backend_pid()")
    )
    answer = post(service, "/mesh/subscribers/stock", delivery(bed, "stock", "pen"), bed)
    assert (answer.status, answer.headers["retry-after"], committed(bed)) == (503, "1", (0, 0, 0))
    assert post(service, "/mesh/subscribers/stock", delivery(bed, "stock", "fine"), bed).status == 200


def test_a_publisher_joins_the_transaction_of_the_application(start_bed: StartBed) -> None:
    database = SQLAlchemy()
    service = Service("shop", database)
    importer = service.publisher("import", Stocked)
    bed = start_bed(service)
    with database.sessions() as db:
        with importer.within(db) as tx:
            tx.publish(Stocked(name="pen"))
        db.rollback()
        for name in ("ink", "pad"):
            with importer.within(db) as tx:
                tx.publish(Stocked(name=name))
        db.commit()
        with pytest.raises(RuntimeError, match="would be lost"):
            tx.publish(Stocked(name="late"))
        with pytest.raises(Exception, match="commit"), importer.within(db):
            db.execute(text("insert into item (name) values ('early')"))
            db.commit()
    assert bed.sql("select partition_key from mesh.outbox order by seq") == [("ink",), ("pad",)]
    assert bed.sql("select name from item") == []
