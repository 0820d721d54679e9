"""Records rows as a handler finds and leaves them, for the tables that the service captures with `as_found`."""

import json
import os
from collections.abc import Callable
from typing import Any
from uuid import UUID

from ._database import call
from ._registry import Registry


async def find_rows(service: Registry[Any], db: Any, document: Callable[[], str | None]) -> str | None:
    """Reads the rows that a handler's event or request selects. `document` gives that as JSON."""
    tables = [table for table in service._tables if table.get("as_found")]
    if not tables or "MESH_SANDBOX" in os.environ or not (text := document()):
        return None
    found: str | None = await call(service.database, db, "find_rows", json.dumps(tables), text)
    return found


async def record_rows(service: Registry[Any], db: Any, seed: UUID, found: str, effects: list[dict[str, Any]]) -> None:
    """Stores the result of `find_rows`, with what the handler has made of those rows."""
    published = [effect["data"] for effect in effects if "data" in effect]
    await call(service.database, db, "record_rows", str(seed), found, json.dumps(published))
