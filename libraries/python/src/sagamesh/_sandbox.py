"""Keeps a replay out of the application's real database.

In a sandbox, `meshctl` names the sandbox's database in a variable. A program that takes its address from a settings
file would otherwise never notice.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ._database import invoke

CURRENT_DATABASE = "select current_database()"
REMEDY = "let it take its database's address from MESH_DATABASE_URL when that is set"
_FAILING = "do $$ begin raise 'this is not the database of the sandbox'; end $$"


class OutsideSandbox(RuntimeError):
    """The program runs in a sandbox, and its database does not."""


def sandbox_database() -> str | None:
    return os.environ.get("MESH_SANDBOX_DATABASE") or None


def refusal_of(found: str) -> str | None:
    """The reason not to use the database with this name."""
    if sandbox_database() in (None, found):
        return None
    return f"this is a sandbox, but the program is connected to the database {found}: {REMEDY}"


async def refuse_other_database(db: Any) -> None:
    """Also fails the transaction of `db`, so that an application that catches the error cannot commit."""
    if sandbox_database() and (found := await _value(db, CURRENT_DATABASE)) and (why := refusal_of(found)):
        with suppress(Exception):
            await _value(db, _FAILING)
        raise OutsideSandbox(why)


async def _value(db: Any, statement: str) -> Any:
    """An adapter can call only the functions of `mesh`, so this goes by the kind of `db`, if that is a known one."""
    if hasattr(db, "scalar") and hasattr(db, "begin_nested"):
        from sqlalchemy import text

        return await invoke(db.scalar, text(statement))
    if hasattr(db, "fetchval"):
        return await db.fetchval(statement)
    if not hasattr(db, "cursor"):
        return None
    options = {}
    if hasattr(db, "pgconn"):
        from psycopg.rows import tuple_row

        options["row_factory"] = tuple_row
    cursor = await invoke(db.cursor, **options)
    await invoke(cursor.execute, statement)
    row = await invoke(cursor.fetchone)
    return next(iter(row.values() if isinstance(row, Mapping) else row))
