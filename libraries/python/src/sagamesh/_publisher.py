"""Publishes in a transaction that the application has opened itself."""

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, Generic
from uuid import UUID

from ._database import Database, call, drive
from ._effects import Db, Emitter, Publishes, Tx
from ._registry import Registry
from ._tracing import traceparent
from ._tx import handling


class Publisher(Generic[Db, Publishes]):
    """A name under which existing code publishes. `Service.publisher` makes one."""

    def __init__(self, service: Registry[Db], emitter: Emitter) -> None:
        self._service, self._emitter = service, emitter

    def within(self, db: Db, *, context: Mapping[str, str] | None = None) -> "Block[Db, Publishes]":
        """A block, for `with` or `async with`, whose events join the transaction of `db`. Commit after the block."""
        database = self._service.database
        return Block(publishing(database, db, self._emitter, context), is_async=database.is_async)


class Block(Generic[Db, Publishes]):
    """The result of `Publisher.within`."""

    def __init__(self, inner: AbstractAsyncContextManager[Tx[Db, Publishes]], *, is_async: bool) -> None:
        self._inner, self._is_async = inner, is_async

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
    database: Database[Db], db: Db, emitter: Emitter, context: Mapping[str, str] | None
) -> AsyncIterator[Tx[Db, Any]]:
    request = {
        "operation": emitter.name,
        "recorded": False,
        "context": dict(context or {}),
        "traceparent": traceparent(),
    }
    claim = await call(database, db, "claim_request", json.dumps(request))
    async with handling(database, db, emitter, UUID(claim["seed"]), context=context) as tx:
        yield tx
    await call(database, db, "apply", json.dumps({"effects": [tx._end()]}))
