"""Gives a handler its transaction."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any
from uuid import UUID

from ._database import Database, Db, call
from ._effects import Emitter, Envelope, Tx


@asynccontextmanager
async def handling(
    database: Database[Db],
    db: Db,
    emitter: Emitter,
    seed: UUID,
    envelope: Envelope | None = None,
    context: Mapping[str, str] | None = None,
) -> AsyncIterator[Tx[Db, Any]]:
    """The block in which a handler runs. After it, `tx._end()` has the effects for `mesh.apply`."""
    tx: Tx[Db, Any] = Tx(db, emitter, seed, envelope, context)
    yield tx
    if tx._flow is not None:
        await call(database, db, "continue_flow", tx._flow)
