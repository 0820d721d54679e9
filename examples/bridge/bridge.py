"""Turns the plain JSON of an existing JetStream stream into events, once each and in order."""

import asyncio
import os
import sys
from threading import Thread
from traceback import print_exc
from typing import Any

import nats
import psycopg
from nats.js.api import ConsumerConfig, DeliverPolicy
from pydantic import Field, ValidationError
from sagamesh import Event, Reject, Service, database_url
from sagamesh.psycopg import Psycopg


class ParcelScanned(Event, service="parcels", key="parcel", entry=True, end=True):
    """A depot has scanned a parcel."""

    parcel: str = Field(max_length=128, description="The parcel's barcode.")
    depot: str = Field(max_length=40, description="The depot's code.")


service = Service("parcels", Psycopg(), schema="bridge.sql")
scans = service.publisher("scans", ParcelScanned)


def take(db: psycopg.Connection[Any], sequence: int, body: bytes) -> None:
    with db.transaction():
        # Of several replicas, only the first to reach a message moves the position.
        [(taken,)] = db.execute("select sequence from position for update")
        if 0 < taken < sequence - 1:
            accept = f"to go on without them, run `update position set sequence = {sequence - 1}`"
            raise RuntimeError(f"the stream has dropped the messages {taken + 1} to {sequence - 1}; {accept}")
        if taken < sequence:
            db.execute("update position set sequence = %s", [sequence])
            try:
                with db.transaction(), scans.within(db) as tx:
                    tx.publish(ParcelScanned.model_validate_json(body))
            except (ValidationError, Reject):
                db.execute("insert into unreadable values (%s, %s)", [sequence, body])


async def follow() -> None:
    stream = (await nats.connect(os.environ["SCANS_URL"], max_reconnect_attempts=-1)).jetstream()
    with psycopg.connect(database_url(), autocommit=True) as db:
        [(taken,)] = db.execute("select sequence from position")
        source = await stream.stream_info(await stream.find_stream_name_by_subject("scans.>"))
        if source.state.last_seq < taken:
            raise RuntimeError("the stream has started over; to read it anew, run `update position set sequence = 0`")
        start = ConsumerConfig(deliver_policy=DeliverPolicy.BY_START_SEQUENCE, opt_start_seq=taken + 1)
        async for message in (await stream.subscribe("scans.>", ordered_consumer=True, config=start)).messages:
            take(db, message.metadata.sequence.stream, message.data)


def follow_or_exit() -> None:
    try:
        asyncio.run(follow())
    except Exception:
        print_exc()
    os._exit(1)  # The process manager starts it again, from the position.


if __name__ == "__main__":
    if not sys.argv[1:]:  # Not for `describe` and `migrate`.
        Thread(target=follow_or_exit, daemon=True).start()
    service.main()
