"""Applies a handler's pool access to a psycopg pool."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, contextmanager
from functools import cache, lru_cache, partial
from typing import Any

from psycopg import AsyncConnection, AsyncTransaction, ProgrammingError, Rollback, Transaction
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from ._connections import text_of
from ._database import drive, invoke
from ._joined import Ending, JoinedConnection, JoinedTransactions, blocking
from ._pool_access import PoolAccess, running_access
from ._pools import connect_apart
from ._turns import wait_in_task, wait_in_thread

_OUTSIDE = "_sagamesh_outside"


def restrict_pool(pool: Any, database: Any) -> None:
    """Call it once for a pool of the adapter `database`. The pool's `connection()` uses these two methods."""
    getconn = pool.getconn
    putconn = pool.putconn

    async def get(*arguments: Any, **named: Any) -> Any:
        access = running_access(database)
        if access is None:
            return await invoke(getconn, *arguments, **named)
        if access.is_outside:
            connection = await connect_apart(pool)
            vars(connection).update({"_pool": pool, _OUTSIDE: True})
            database._sentinel.hold(connection)
            return connection
        if access.joined is None:
            raise access.refusal()
        connection = _view_of(access.lease.lent, _joined_class(access.lease.lent.__class__))
        connection._joined = JoinedConnection(access.joined)
        connection._blocks = 0
        return connection

    async def put(conn: Any) -> None:
        if hasattr(type(conn), "_joined"):
            await conn._joined.close()
        elif _OUTSIDE in vars(conn):
            conn._pool = None
            await invoke(conn.close)
        else:
            await invoke(putconn, conn)

    pool.getconn = _styled(get, is_async=database.is_async)
    pool.putconn = _styled(put, is_async=database.is_async)


def join_pool(access: PoolAccess) -> None:
    """Lets the pool hand out the handler's connection, on which `tx.db` then has to take turns."""
    lent = access.lease.lent
    direct = _view_of(lent, type(lent))

    async def send(statement: str) -> Any:
        cursor = direct.cursor(row_factory=tuple_row)
        await invoke(cursor.execute, statement, prepare=False)
        return (await invoke(cursor.fetchone))[0] if statement.startswith("select") else None

    wait = wait_in_task if isinstance(lent, AsyncConnection) else wait_in_thread
    access.joined = lent._transactions = JoinedTransactions(access.lease.name, send, wait)
    lent.__class__ = _taking_turns(lent.__class__)


def _view_of(lent: Any, kind: Any) -> Any:
    """One more object with the state of `tx.db`, so it is watched and ended as that is."""
    view: Any = object.__new__(kind)
    view.__dict__ = vars(lent)
    view._lease = lent._lease
    view._watch = lent._watch
    return view


def _styled(function: Callable[..., Any], *, is_async: bool) -> Callable[..., Any]:
    return function if is_async else lambda *arguments, **named: drive(function(*arguments, **named))


class _TurnLock:
    """Takes the place of a connection's lock, which the driver holds whenever it sends anything."""

    _held: AsyncExitStack

    def __init__(
        self, view: Any, transactions: JoinedTransactions, statement: Callable[[], AbstractAsyncContextManager[None]]
    ) -> None:
        self._view = view
        self._turns = transactions.turns
        self._statement = statement

    async def __aenter__(self) -> None:
        lease = self._view._lease
        lease.check()
        if self._turns.is_held_by_caller:
            raise RuntimeError(f"{lease.name} has one connection, so finish a `stream` or a `copy` before other SQL")
        lock = vars(self._view)["lock"]
        async with AsyncExitStack() as held:
            await held.enter_async_context(self._statement())
            await invoke(lock.acquire)
            held.callback(lock.release)
            self._held = held.pop_all()

    async def __aexit__(self, *error: Any) -> None:
        await self._held.__aexit__(*error)

    def __enter__(self) -> None:
        drive(self.__aenter__())

    def __exit__(self, *error: Any) -> None:
        drive(self.__aexit__(*error))


@cache
def _taking_turns(base: Any) -> Any:
    def lock(view: Any) -> _TurnLock:
        return _TurnLock(view, view._transactions, view._transactions.statement)

    return type(base.__name__, (base,), {"__slots__": (), "lock": property(lock)})


@cache
def _joined_class(base: Any) -> Any:
    is_async = issubclass(base, AsyncConnection)

    @asynccontextmanager
    async def statement(view: Any) -> AsyncIterator[None]:
        async with view._joined.statement():
            try:
                yield
            finally:
                # A pipeline, and a copy before psycopg 3.3, go on after the lock. A later statement ends them.
                is_busy = view.pgconn.pipeline_status or view.pgconn.transaction_status == TransactionStatus.ACTIVE
                view._joined.is_autocommit = view.autocommit and not (view._blocks or is_busy)

    def lock(view: Any) -> _TurnLock:
        return _TurnLock(view, view._joined.transactions, partial(statement, view))

    def ending(how: Ending) -> Any:
        async def end(view: Any) -> None:
            if view._blocks:
                raise ProgrammingError(f"Explicit {how}() forbidden within a Transaction context.")
            await view._joined.end(how)

        return _styled(end, is_async=is_async)

    def cursor(view: Any, *arguments: Any, **named: Any) -> Any:
        opened = base.cursor(view, *arguments, **named)
        opened.__class__ = _noting_cursor(opened.__class__)
        return opened

    @contextmanager
    def transaction(view: Any, *arguments: Any, **named: Any) -> Iterator[Any]:
        if view._joined.in_transaction:
            with _counted(view), base.transaction(view, *arguments, **named) as block:
                yield block
        else:
            block = Transaction(view, *arguments, **named)
            with _counted(view), blocking(_outermost(view._joined, block)):
                yield block

    @asynccontextmanager
    async def transaction_async(view: Any, *arguments: Any, **named: Any) -> AsyncIterator[Any]:
        with _counted(view):
            if view._joined.in_transaction:
                async with base.transaction(view, *arguments, **named) as block:
                    yield block
            else:
                block = AsyncTransaction(view, *arguments, **named)
                async with _outermost(view._joined, block):
                    yield block

    members = {
        "__slots__": ("_joined", "_blocks"),
        "lock": property(lock),
        "commit": ending("commit"),
        "rollback": ending("rollback"),
        "close": _styled(lambda view: view._joined.close(), is_async=is_async),
        "cursor": cursor,
        "transaction": transaction_async if is_async else transaction,
    }
    return type(base.__name__, (base,), members)


@contextmanager
def _counted(view: Any) -> Iterator[None]:
    view._blocks += 1
    try:
        yield
    finally:
        view._blocks -= 1


@asynccontextmanager
async def _outermost(connection: JoinedConnection, block: Any) -> AsyncIterator[None]:
    """A `transaction()` that is a whole transaction for the application. The driver never enters `block`."""
    async with connection.transactions.statement(connection):
        pass
    try:
        yield
    except BaseException as error:
        await connection.end("rollback")
        if not (isinstance(error, Rollback) and error.transaction in (None, block)):
            raise
    else:
        await connection.end("rollback" if block.force_rollback else "commit")


@lru_cache(256)
def _noting_cursor(base: Any) -> Any:
    def noting(name: str) -> Any:
        def send(cursor: Any, query: Any, *arguments: Any, **named: Any) -> Any:
            cursor.connection._joined.note(text_of(query), (arguments, named))
            return getattr(base, name)(cursor, query, *arguments, **named)

        return send

    members = {name: noting(name) for name in ("execute", "executemany", "stream")}
    return type(base.__name__, (base,), {**members, "__slots__": (), "__module__": base.__module__})
