"""Issues a receipt for every confirmed booking.

The inbox claim, the receipt and the new event are one PostgreSQL transaction, and the message is acknowledged after it.
`meshctl sidecar receipts` owns the schema `mesh` and publishes the outbox. After a lost database connection the process
exits, for its supervisor to restart it.
"""

import asyncio
import json
import logging
import os
import sys
import uuid

import nats
import psycopg
from nats.aio.msg import Msg
from psycopg.rows import TupleRow
from psycopg.types.json import Json, Jsonb

SERVICE = "receipts"
SUBSCRIBER = "issue-receipt"
ATTEMPTS_MAX = 10
RETRY_SECONDS = 5

TABLES = """
create table if not exists receipt (
    number bigint generated always as identity primary key, booking_id uuid not null, cents integer not null);
create table if not exists dead_letter (
    stream_sequence bigint primary key, error text not null,
    subject text not null, headers text not null, payload bytea not null);
"""

Database = psycopg.AsyncConnection[TupleRow]


async def handle(db: Database, headers: dict[str, str], booking_id: uuid.UUID, cents: int) -> None:
    async with db.transaction():
        claim = await db.execute("select mesh.claim(%s, %s)", [Jsonb(headers), SUBSCRIBER])
        if await claim.fetchone() != (True,):
            return
        await db.execute("insert into receipt (booking_id, cents) values (%s, %s)", [booking_id, cents])
        await db.execute(
            "select mesh.publish('receipts.receipt_issued.v1', %s, %s, cause => %s, emitter => %s)",
            [str(booking_id), Json({"booking_id": str(booking_id)}), Jsonb(headers), SUBSCRIBER],
        )


async def consume(db: Database, message: Msg) -> None:
    """Handles the message, retries it later, or keeps it as a dead letter."""
    headers = {name.lower(): value for name, value in (message.headers or {}).items()}
    try:
        body = json.loads(message.data)
        await handle(db, headers, uuid.UUID(body["booking_id"]), int(body["cents"]))
    except Exception as error:
        # An outage says nothing about the message.
        if db.broken:
            raise
        logging.exception("message %s failed", message.metadata.sequence.stream)
        if message.metadata.num_delivered < ATTEMPTS_MAX:
            await message.nak(delay=RETRY_SECONDS)
            return
        await db.execute(
            "insert into dead_letter values (%s, %s, %s, %s, %s) on conflict do nothing",
            [message.metadata.sequence.stream, repr(error), message.subject, json.dumps(headers), message.data],
        )
    await message.ack_sync()


async def serve(db: Database) -> None:
    client = await nats.connect(
        os.environ["MESH_NATS_URL"].split(","),
        user_credentials=os.environ.get("MESH_NATS_CREDS"),
        inbox_prefix=f"_INBOX_{SERVICE}",
        max_reconnect_attempts=-1,
    )
    # `meshctl streams apply` creates the durable consumer; a service only binds to it.
    consumer = await client.jetstream().pull_subscribe_bind(durable=SERVICE, stream="EVT")
    while True:
        try:
            messages = await consumer.fetch(16, timeout=5)
        except TimeoutError:
            continue
        for message in messages:
            await consume(db, message)


async def main() -> None:
    async with await Database.connect(os.environ["MESH_DATABASE_URL"], autocommit=True) as db:
        if sys.argv[1:] == ["migrate"]:
            await db.execute(TABLES)
        else:
            await serve(db)


if __name__ == "__main__":
    asyncio.run(main())
