"""The base of the library's own adapters."""

import asyncio
from abc import abstractmethod
from collections.abc import AsyncIterator, Coroutine
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import cached_property
from threading import Thread
from typing import Any

from ._database import Database, Db, drive
from ._hooks import refuse_hooks
from ._sentinel import Sentinel
from ._watch import Watch


class Adapter(Database[Db]):
    """An adapter whose connections a sentinel watches."""

    @cached_property
    def _sentinel(self) -> Sentinel:
        return Sentinel(self._connect_apart, self._run_apart, is_async=self.is_async)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Db]:
        async with self._sentinel.watch() as watch, AsyncExitStack() as stack:
            try:
                db = await stack.enter_async_context(self._watched_transaction(watch))
            except Exception:
                # A server, a pooler or a firewall may have dropped the connection while it was idle.
                if not watch.start_over():
                    raise
                db = await stack.enter_async_context(self._watched_transaction(watch))
            yield db

    @abstractmethod
    def _watched_transaction(self, watch: Watch) -> AbstractAsyncContextManager[Db]:
        """A transaction on one connection. If that is lost, it replaces the pool's idle connections too."""

    def _refuse_hooks(self) -> None:
        refuse_hooks("the adapter's `transaction`", [self.transaction])

    @abstractmethod
    async def _connect_apart(self) -> Any:
        """A connection in autocommit, with the settings of the pool and outside it."""

    async def _run_apart(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Runs the sentinel's work on that connection. A pool of threads could be busy, and would delay the exit."""
        if self.is_async:
            return await work
        result: Future[Any] = Future()
        result.set_running_or_notify_cancel()

        def run() -> None:
            try:
                result.set_result(drive(work))
            except Exception as error:
                result.set_exception(error)

        Thread(target=run, name="sagamesh-probe", daemon=True).start()
        return await asyncio.wrap_future(result)
