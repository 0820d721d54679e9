"""A reentrant lock for tasks and threads alike, whose waiters each have a condition."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable
from concurrent import futures
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from ._database import invoke
from ._patience import limit

Caller = asyncio.Task[Any] | threading.Thread
Wait = Callable[[futures.Future[None], float], Any]
"""Waits for a future, for at most that many seconds. It may return an awaitable."""

_DEADLOCK_SECONDS = 10


class Deadlock(Exception):
    """Nobody has had a turn for a long time, and the caller's condition still does not hold."""


@dataclass(eq=False)
class _Waiter:
    caller: Caller
    is_ready: Callable[[], bool]
    granted: futures.Future[None] = field(default_factory=futures.Future)


class Turns:
    """Gives the turn to the earliest waiter that is ready. Only the holder may change what makes one ready."""

    def __init__(self, wait: Wait) -> None:
        self._wait = wait
        self._lock = threading.Lock()
        self._waiters: list[_Waiter] = []
        self._holder: _Waiter | None = None
        self._taken = 0

    @property
    def is_held_by_caller(self) -> bool:
        holder = self._holder
        return holder is not None and holder.caller is current_caller()

    @asynccontextmanager
    async def take(self, is_ready: Callable[[], bool]) -> AsyncIterator[None]:
        if self.is_held_by_caller:
            yield
            return
        waiter = _Waiter(current_caller(), is_ready)
        with self._lock:
            self._waiters.append(waiter)
            self._grant()
        try:
            while not waiter.granted.done():
                taken = self._taken if self._holder is None else None
                await invoke(self._wait, waiter.granted, limit(_DEADLOCK_SECONDS))
                if taken == self._taken and not waiter.granted.done():
                    raise Deadlock
            yield
        finally:
            with self._lock:
                if self._holder is waiter:
                    self._holder = None
                else:
                    self._waiters.remove(waiter)
                self._grant()

    def _grant(self) -> None:
        if self._holder is None and (ready := next((waiter for waiter in self._waiters if waiter.is_ready()), None)):
            self._waiters.remove(ready)
            self._holder = ready
            self._taken += 1
            ready.granted.set_result(None)


def wait_in_thread(future: futures.Future[None], seconds: float) -> None:
    futures.wait([future], seconds)


async def wait_in_task(future: futures.Future[None], seconds: float) -> None:
    await asyncio.wait([asyncio.wrap_future(future)], timeout=seconds)


def current_caller() -> Caller:
    try:
        return asyncio.current_task() or threading.current_thread()
    except RuntimeError:
        return threading.current_thread()


def is_in_background(caller: Caller) -> bool:
    """Whether `caller` is another task or thread, which is still running."""
    is_running = caller.is_alive() if isinstance(caller, threading.Thread) else not caller.done()
    return is_running and caller is not current_caller()
