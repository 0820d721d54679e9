"""The interface of an adapter.

The protocol is written once, as coroutines. With a blocking adapter they never suspend, so `drive` can run them to
their end in a worker thread, without an event loop.
"""

import contextvars
import inspect
import json
import types
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from functools import cached_property
from typing import Any, ClassVar, Generic, TypeVar

from ._address import pool_size
from ._failures import sqlstate, transaction_ended
from ._hooks import MustRunAlone
from ._lease import Lease
from ._queue import RequestQueue, share_of
from ._savepoints import Savepoints
from ._screen import Screen
from ._threads import threads
from ._watch import current_watch

Db = TypeVar("Db")
T = TypeVar("T")
InThread = Callable[[Callable[[], Any]], Awaitable[Any]]


class Database(ABC, Generic[Db]):
    """An adapter. `Db` is the type of `tx.db`.

    With an adapter of your own, or a subclass that overrides `transaction`, work never shares a transaction.
    """

    is_async: ClassVar[bool] = False

    @abstractmethod
    def transaction(self) -> AbstractAsyncContextManager[Db]:
        """A new transaction, which commits at the end of the block and rolls back at an exception."""

    @abstractmethod
    async def select(self, db: Db, function: str, *arguments: str) -> str:
        """Sends the ORM's pending writes, and returns the result of `mesh.<function>(<arguments>)`."""

    @abstractmethod
    def redirect(self, url: str) -> Callable[[], None]:
        """Uses another database, as in a test. The result undoes that."""

    @abstractmethod
    async def close(self) -> None:
        """Closes the adapter's connections, at the end of `main` or of a test."""

    def _pool_use(self) -> tuple[int, int] | None:
        """The connections in use and the most that the pool opens, or `None` without a known limit."""
        return None

    @cached_property
    def _queue(self) -> RequestQueue:
        """Without a known limit, requests get as many connections as in a pool that the library makes."""
        return RequestQueue(lambda: share_of(use[1] if (use := self._pool_use()) else pool_size()))

    def _lend(self, db: Db, lease: Lease) -> AbstractAsyncContextManager[Db]:
        """A handler's `tx.db`, which works until `lease` ends. The block's end waits for a call that is under way."""
        return nullcontext(db)

    def _follow(self, db: Db, savepoints: Savepoints) -> AbstractAsyncContextManager[None]:
        """A block in which `savepoints` learns of those of `db`."""
        return nullcontext()

    def _screen(self, db: Db, screen: Screen) -> AbstractContextManager[None]:
        """A block in which nothing is sent on `db` unless `screen` admits it."""
        raise MustRunAlone("the library cannot see the statements of its connection")

    def _enlist(self, access: Any, *, join_pool: bool) -> AbstractContextManager[None]:
        """A block in which the framework's own session, and with `join_pool` the pool, use a handler's transaction."""
        return nullcontext()

    def _set_connection_aside(self) -> AbstractContextManager[None]:
        """The block of `outside_transaction`, for an ORM that keeps the handler's connection and asks no pool."""
        return nullcontext()

    async def _flush(self, db: Db) -> None:
        """Sends the ORM's pending writes, at the end of each handler of a batch."""

    def _refuse_hooks(self) -> None:
        """Raises `MustRunAlone` if the application's code runs at the checkout, begin or end of a transaction."""
        raise MustRunAlone("the application's own adapter makes its transactions")

    def _share(self, db: Db) -> AbstractContextManager[Callable[[], None]]:
        """The block in which handlers share `db`. Call its function before each handler, and after the last.

        That function drops what the ORM has kept, and raises `MustRunAlone` if a handler has added a hook.
        """
        return nullcontext(lambda: None)

    def _discard(self, db: Db) -> None:
        """Makes the ORM forget that a handler of a batch has failed, which has sent no statement."""

    def _after_commit(self, db: Db, function: Callable[[], None]) -> None:
        """Calls `function` after the commit of the application's own transaction, if the adapter can see that."""


class Rollback(Exception):
    """Leaves a transaction's block without a commit, and carries a result out."""

    def __init__(self, result: Any) -> None:
        self.result = result


async def call(database: Database[Db], db: Db, function: str, *arguments: str) -> Any:
    """Calls `mesh.<function>`, and tells the transaction's watch of an error."""
    try:
        return json.loads(await database.select(db, function, *arguments))
    except Exception as error:
        if watch := current_watch.get():
            watch.saw(error)
        # `mesh.apply` finds no claim in a later transaction.
        follows_handler = function in ("apply", "apply_step", "record_rows")
        if follows_handler and (sqlstate(error) == "25P02" or "mesh.apply: call it once" in str(error)):
            raise transaction_ended() from None
        raise


async def invoke(function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
    result = function(*arguments, **named)
    return await result if inspect.isawaitable(result) else result


def drive(coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    coroutine.close()
    raise RuntimeError("a blocking handler has awaited something: use an async adapter")


@types.coroutine
def in_context(variables: contextvars.Context, coroutine: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
    """Awaits `coroutine` with other context variables. Unlike a task, this also works without an event loop."""
    resume: Callable[[Any], Any] = coroutine.send
    value = None
    while True:
        try:
            awaited = variables.run(resume, value)
        except StopIteration as end:
            result: T = end.value
            return result
        try:
            resume = coroutine.send
            value = yield awaited
        except BaseException as error:
            resume = coroutine.throw
            value = error


async def run(work: Coroutine[Any, Any, T], *, is_async: bool, in_thread: InThread = threads.run) -> T:
    result: T = await (work if is_async else in_thread(lambda: drive(work)))
    return result
