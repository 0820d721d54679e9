"""The probe's rows in psycopg, without a web framework."""

from contextlib import AbstractContextManager
from typing import Any

from psycopg import Connection

from sagamesh import Service
from sagamesh.psycopg import Psycopg

database = Psycopg()


def add(db: Connection[Any], kind: str, key: str, note: str) -> None:
    db.execute("insert into probe_row (kind, key, note) values (%s, %s, %s)", [kind, key, note])


def find(db: Connection[Any], kind: str, key: str) -> str | None:
    row = db.execute("select note from probe_row where kind = %s and key = %s", [kind, key]).fetchone()
    return row[0] if row else None


def clear(db: Connection[Any], kind: str) -> None:
    db.execute("delete from probe_row where kind = %s", [kind])


def execute(db: Connection[Any], statement: str, values: tuple[Any, ...]) -> None:
    db.execute(statement, values)


def savepoint(db: Connection[Any]) -> AbstractContextManager[object]:
    return db.transaction()


def application(_: Service[Any]) -> None:
    return None
