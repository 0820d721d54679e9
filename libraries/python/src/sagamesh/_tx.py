"""Opens a transaction, and gives it to a handler."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any
from uuid import UUID

from ._database import Database, Db, call
from ._effects import Emitter, Envelope, Tx
from ._failures import Fault, blame, fault_of, resembles_outage
from ._handlers import Handler
from ._lease import Lease, current_lease
from ._pool_access import restricting_pool
from ._sandbox import refuse_other_database
from ._savepoints import Savepoints
from ._watch import time_limit


@asynccontextmanager
async def transaction(database: Database[Db], seconds: float | None = None) -> AsyncIterator[Db]:
    """A transaction that may take `seconds`. `fault_of` has the verdict on its error."""
    token = time_limit.set(seconds)
    try:
        async with database.transaction() as db:
            await refuse_other_database(db)
            yield db
    except Exception as error:
        if fault_of(error) is None:
            blame(error, Fault.OUTAGE if resembles_outage(error) else Fault.WORK)
        raise
    finally:
        time_limit.reset(token)


@asynccontextmanager
async def handling(
    database: Database[Db],
    db: Db,
    emitter: Emitter,
    seed: UUID,
    envelope: Envelope | None = None,
    context: Mapping[str, str] | None = None,
    *,
    continues_flow: bool = True,
) -> AsyncIterator[Tx[Db, Any]]:
    """The block in which a handler runs. After it, `tx._end()` has the effects for `mesh.apply`.

    A named publisher is no `Handler`. Its `db` is the application's, and stays usable. A request in a batch
    turns `continues_flow` off, and passes `tx._flow` on with its effects.
    """
    tx: Tx[Db, Any] = Tx(db, emitter, seed, envelope, context)
    async with database._follow(db, Savepoints(tx._effects)):
        if isinstance(emitter, Handler):
            lease = Lease(emitter.name, database, db)
            async with database._lend(db, lease) as tx.db:
                lease.lent = tx.db
                token = current_lease.set(lease)
                try:
                    async with restricting_pool(lease, join_pool=emitter.join_pool) as access:
                        if access.joined:
                            tx._in_turn = access.joined.add_effect
                        yield tx
                finally:
                    tx._has_ended = lease.has_ended = True
                    current_lease.reset(token)
        else:
            try:
                yield tx
            finally:
                tx._has_ended = True
    if continues_flow and tx._flow is not None:
        await call(database, db, "continue_flow", tx._flow)


def handlers_db(database: Database[Db]) -> Db | None:
    """The `tx.db` of the handler that is running, if it is one of `database`."""
    lease = current_lease.get()
    lent: Db | None = lease.lent if lease and lease.database is database and not lease.has_ended else None
    return lent
