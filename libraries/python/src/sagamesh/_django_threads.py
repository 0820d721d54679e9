"""Runs work outside the thread of a Django request, which could not answer while a handler hangs in it."""

from collections.abc import Callable
from threading import Lock
from typing import Any

from asgiref.sync import sync_to_async
from django.db import connections

from ._threads import threads


async def in_spare_thread(function: Callable[[], Any]) -> Any:
    """Lends the request's connections to `function`, as middleware has left them. If it is abandoned, it keeps them."""
    lent = await sync_to_async(connections.all)()
    # The first to end, of the function and the request, takes this lock and leaves the connections to the other.
    first_to_end = Lock()

    def give_up_connections() -> None:
        for db in lent:
            del connections[db.alias]

    def work() -> Any:
        for db in lent:
            db.inc_thread_sharing()
            connections[db.alias] = db
        try:
            return function()
        finally:
            if not first_to_end.acquire(blocking=False):
                connections.close_all()
            give_up_connections()
            for db in lent:
                db.dec_thread_sharing()

    # Only `sync_to_async` carries the values of asgiref's `Local` into another thread.
    executor: Any = threads
    try:
        return await sync_to_async(work, thread_sensitive=False, executor=executor)()
    finally:
        if first_to_end.acquire(blocking=False):
            await sync_to_async(give_up_connections)()
