"""Puts a pool of psycopg under a sentinel, whether it is the library's, the application's or Django's.

A pool has no public way to change its callbacks after its construction, so this module uses private attributes.
"""

import time
from collections.abc import Callable
from functools import cache
from threading import Lock
from typing import Any

from psycopg.conninfo import conninfo_to_dict

from ._address import CONNECT_SECONDS, for_libpq, with_defaults
from ._database import drive, invoke
from ._drivers import cut
from ._hooks import refuse_hooks, refuse_overrides
from ._patience import limit
from ._sentinel import Sentinel
from ._watch import Watch, current_watch

_OWN_CHECK = "_sagamesh_own_check"
_REPLACED_AT = "_sagamesh_replaced_at"
_ADDED = "_sagamesh_added"

_resizing = Lock()


def adopt(pool: Any, sentinel: Sentinel, *, is_async: bool) -> bool:
    """It is safe to repeat, and returns whether this was the first time."""
    if not sentinel.adopts(pool):
        return False
    check = pool._check
    getconn = pool.getconn
    vars(pool).setdefault(_OWN_CHECK, check)

    async def hold_and_check(connection: Any) -> None:
        sentinel.hold(connection)
        try:
            if check:
                await invoke(check, connection)
        except Exception:
            watch = current_watch.get()
            # A begin fails on a broken connection and is repeated at once, where the pool would back off first.
            if connection.broken and watch and watch.connection is connection:
                return
            if connection.broken:
                await _drain(pool)
            raise

    def getconn_in_time(timeout: float | None = None) -> Any:
        watch = current_watch.get()
        return getconn(min(pool.timeout, watch.checkout_seconds) if watch and timeout is None else timeout)

    pool.connection_class = _with_defaults(pool.connection_class)
    pool._check = hold_and_check if is_async else lambda connection: drive(hold_and_check(connection))
    pool.getconn = getconn_in_time
    # The pool doubles its pause between tries, and would still be sleeping minutes after an outage. Once it has given
    # up, it tries again for the next caller.
    if not pool._reconnect_failed:
        pool.reconnect_timeout = min(pool.reconnect_timeout, limit(CONNECT_SECONDS))
    return True


def refuse_callbacks(pool: Any) -> None:
    """Raises `MustRunAlone` if the application's code runs whenever `pool` serves a transaction."""
    refuse_hooks("the pool's `check` or `reset`", [vars(pool).get(_OWN_CHECK, pool._check), pool._reset])
    refuse_overrides(type(pool), "getconn", "putconn")
    refuse_overrides(pool.connection_class, "transaction", "commit", "rollback")
    if not pool.min_size:
        refuse_hooks("`configure` of a pool that keeps no connection", [pool._configure])


async def connect_apart(pool: Any) -> Any:
    """A connection as `pool` makes and configures them, which does not count as the pool's."""
    connection = await invoke(pool._connect)
    connection._pool = None
    return connection


async def replace_connections(pool: Any, watch: Watch) -> None:
    """When one connection is lost, the others usually are too. Those that were lost together replace them once."""
    if (
        watch.is_down
        and not (watch.is_overdue or watch.is_refused)
        and watch.taken_at > vars(pool).get(_REPLACED_AT, 0)
    ):
        await _drain(pool)


async def _drain(pool: Any) -> None:
    vars(pool)[_REPLACED_AT] = time.monotonic()
    if hasattr(pool, "drain"):
        await invoke(pool.drain)
        return
    # Django may use a pool from before 3.3, whose `check` would wait for a silent connection.
    with pool._lock:
        for connection in pool._pool:
            cut(connection)
    pool.check()


def use_of(pool: Any) -> tuple[int, int] | None:
    """The connections in use and the most that `pool` opens, without those that abandoned threads hold."""
    with _resizing:
        statistics = pool.get_stats()
        added = vars(pool).get(_ADDED, 0)
    if not statistics["pool_max"]:
        return None
    used = 0 if pool.closed else statistics["pool_size"] - statistics["pool_available"] - added
    return max(used, 0), statistics["pool_max"] - added


def make_room(pool: Any) -> Callable[[], None]:
    """Lets a blocking pool replace a connection that a thread still holds. The result undoes that."""

    def resize(by: int) -> None:
        with _resizing:
            # A null pool may have no limit.
            if pool.max_size:
                pool.resize(pool.min_size, pool.max_size + by)
                vars(pool)[_ADDED] = vars(pool).get(_ADDED, 0) + by

    resize(1)
    return lambda: resize(-1)


@cache
def _with_defaults(base: Any) -> Any:
    def connect(cls: Any, /, conninfo: str = "", **named: Any) -> Any:
        conninfo = for_libpq(conninfo)
        written = conninfo_to_dict(conninfo)
        added = {name: it for name, it in with_defaults(written | named).items() if written.get(name) != it}
        return super(derived, cls).connect(conninfo, **added)

    derived: Any = type(base.__name__, (base,), {"connect": classmethod(connect), "__module__": base.__module__})
    return derived
