"""The interface of an adapter, and the meaning of a database's errors.

The protocol is written once, as coroutines. With a blocking adapter they never suspend, so `drive` can run them to
their end in a worker thread, without an event loop.
"""

import asyncio
import contextvars
import inspect
import json
import os
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager
from typing import Any, ClassVar, Generic, TypeVar

Db = TypeVar("Db")
T = TypeVar("T")
InThread = Callable[[Callable[[], Any]], Awaitable[Any]]

# The event loop's own executor has too few threads on a small machine for the sidecar's concurrency.
_THREADS = ThreadPoolExecutor(64, "sagamesh")
_OUTAGES = ("08", "53000", "531", "532", "533", "57P", "25P03", "25P04", "25006")
# By name, because each driver is optional.
_NO_CONNECTION = {"psycopg.OperationalError", "psycopg2.OperationalError", "sqlalchemy.exc.TimeoutError"}


class Database(ABC, Generic[Db]):
    """An adapter. `Db` is the type of `tx.db`."""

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


class Rollback(Exception):
    """Leaves a transaction's block without a commit, and carries a result out."""

    def __init__(self, result: Any) -> None:
        self.result = result


class Unavailable(Exception):
    """An adapter could not connect, and its driver has no error of its own for that."""


def database_url() -> str:
    """`MESH_DATABASE_URL`. Without it, as for `meshctl sync` and in tests, a URL whose host explains the failure."""
    return os.environ.get("MESH_DATABASE_URL") or "postgresql:///none?host=/MESH_DATABASE_URL-is-not-set"


async def call(database: Database[Db], db: Db, function: str, *arguments: str) -> Any:
    try:
        return json.loads(await database.select(db, function, *arguments))
    except Exception as error:
        # `mesh.apply` finds no claim in a later transaction.
        if function == "apply" and (sqlstate(error) == "25P02" or "mesh.apply: call it once" in str(error)):
            raise transaction_ended() from None
        raise


def transaction_ended() -> Exception:
    return RuntimeError(
        "the transaction failed or ended before its events were written: do not commit or roll it back yourself, and "
        "let a database error pass, or put its statement in a savepoint"
    )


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


async def in_worker(function: Callable[[], T]) -> T:
    return await asyncio.get_running_loop().run_in_executor(_THREADS, contextvars.copy_context().run, function)


async def run(work: Coroutine[Any, Any, T], *, is_async: bool, in_thread: InThread = in_worker) -> T:
    result: T = await (work if is_async else in_thread(lambda: drive(work)))
    return result


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    """An error and those that it wraps, as an ORM's does the driver's."""
    while error is not None:
        yield error
        error = error.__cause__


def sqlstate(error: BaseException) -> str | None:
    return next(
        filter(None, (getattr(it, "sqlstate", None) or getattr(it, "pgcode", None) for it in _causes(error))), None
    )


def reason(error: BaseException) -> str:
    """The first line of the innermost error. The other lines, and an ORM's wrapper, quote values."""
    *_, innermost = _causes(error)
    return str(innermost).partition("\n")[0]


def is_outage(error: BaseException) -> bool:
    """Whether the database is unavailable, which is no fault of the delivery."""
    if code := sqlstate(error):
        return code.startswith(_OUTAGES)
    classes = (f"{base.__module__}.{base.__name__}" for it in _causes(error) for base in type(it).__mro__)
    return isinstance(error, Unavailable) or not _NO_CONNECTION.isdisjoint(classes)
