"""Publishes in a transaction that the application has opened itself."""

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, Generic
from uuid import UUID

from ._build import BUILD
from ._database import call, drive
from ._effects import Db, Emitter, Publishes, Tx
from ._found_rows import find_rows, record_rows
from ._incoming import current
from ._registry import Registry
from ._sandbox import refuse_other_database
from ._secrets import Secrets
from ._tracing import traceparent
from ._tx import handling


class Publisher(Generic[Db, Publishes]):
    """A name under which existing code publishes. `Service.publisher` makes one."""

    def __init__(self, service: Registry[Db], emitter: Emitter, recording: Secrets | None = None) -> None:
        self._service = service
        self._emitter = emitter
        self._recording = recording

    def within(self, db: Db, *, context: Mapping[str, str] | None = None) -> "Block[Db, Publishes]":
        """A block, for `with` or `async with`, whose events join the transaction of `db`. Commit after the block.

        The session or connection stays yours. A savepoint that is rolled back inside the block drops its events. With
        psycopg, write such a savepoint with `transaction()`, or on a cursor that you open inside the block.
        """
        inner = publishing(self._service, db, self._emitter, context, self._recording)
        return Block(inner, is_async=self._service.database.is_async)


class Block(Generic[Db, Publishes]):
    """The result of `Publisher.within`."""

    def __init__(self, inner: AbstractAsyncContextManager[Tx[Db, Publishes]], *, is_async: bool) -> None:
        self._inner = inner
        self._is_async = is_async

    def __enter__(self) -> Tx[Db, Publishes]:
        if self._is_async:
            raise TypeError("the service's adapter is async: write `async with`")
        return drive(self._inner.__aenter__())

    def __exit__(self, *error: Any) -> None:
        drive(self._inner.__aexit__(*error))

    async def __aenter__(self) -> Tx[Db, Publishes]:
        if not self._is_async:
            raise TypeError("the service's adapter is blocking: write `with`")
        return await self._inner.__aenter__()

    async def __aexit__(self, *error: Any) -> None:
        await self._inner.__aexit__(*error)


@asynccontextmanager
async def publishing(
    service: Registry[Db],
    db: Db,
    emitter: Emitter,
    context: Mapping[str, str] | None,
    recording: Secrets | None = None,
) -> AsyncIterator[Tx[Db, Any]]:
    await refuse_other_database(db)
    database = service.database
    incoming = current.get()
    own = incoming if incoming and recording and incoming.take(emitter.name) else None
    rerun = own.rerun if own else None
    context = rerun.caller.context if rerun else context
    request = {
        "operation": emitter.name,
        "recorded": False,
        "context": dict(context or {}),
        "traceparent": traceparent(),
        "rerun": rerun.id if rerun else None,
        **BUILD,
    }
    has_published = False
    try:
        claim = await call(database, db, "claim_request", json.dumps(request))
        seed = UUID(claim["seed"])
        found = await find_rows(service, db, lambda: own.record(recording) if own and recording else None)
        async with handling(database, db, emitter, seed, context=context) as tx:
            yield tx
        effects = tx._end()
        first = _first_type(effects)
        if own and recording and first and (record := own.record(recording)):
            await call(database, db, "record_request", record, first)
            if found:
                await record_rows(service, db, seed, found, effects)
        if incoming and incoming.rerun and not own:
            # A replay takes the events of the request's other blocks from its capture.
            effects = [it for it in effects if it["do"] == "cancel"]
        await call(database, db, "apply", json.dumps({"effects": [effects]}))
        has_published = first is not None
        if effects and service._hint.port:
            database._after_commit(db, service._hint.send)
    finally:
        if own and not has_published:
            own.release()


def _first_type(effects: list[dict[str, Any]]) -> str | None:
    """The type of the first event that these effects put into the stream."""
    return next((it.get("older", [it])[0]["type"] for it in effects if it["do"] == "publish"), None)
