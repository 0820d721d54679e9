"""The probe's rows in psycopg, without a web framework."""

import os
from typing import Any

from psycopg import Connection

from sagamesh import Service
from sagamesh.psycopg import Psycopg

database = Psycopg()
if os.environ.get("TESTKIT_PATIENT") == "1":
    # A stalled machine must not fail a quick test.
    database.pool.timeout = database.pool.reconnect_timeout = 3600


def add(db: Connection[Any], kind: str, key: str, note: str) -> None:
    db.execute("insert into probe_row (kind, key, note) values (%s, %s, %s)", [kind, key, note])


def find(db: Connection[Any], kind: str, key: str) -> str | None:
    row = db.execute("select note from probe_row where kind = %s and key = %s", [kind, key]).fetchone()
    return row[0] if row else None


def clear(db: Connection[Any], kind: str) -> None:
    db.execute("delete from probe_row where kind = %s", [kind])


def application(_: Service[Any]) -> None:
    return None
