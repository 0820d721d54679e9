"""Runs blocking handlers in threads, and replaces the thread of a handler that has outlived its time limit.

Python cannot stop a thread. So an overdue job is abandoned: its caller goes on, and another job takes its place.
"""

import asyncio
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future, InvalidStateError, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any, TypeVar

from ._patience import limit

T = TypeVar("T")

_ABANDONED_MAX = 512
_STANDSTILL_SECONDS = 60

_this_thread = threading.local()


class Threads(Executor):
    """Runs up to `size` jobs at once. To abandon a running job, cancel its future or give it an exception."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._executor = ThreadPoolExecutor(sys.maxsize, "sagamesh")
        self._lock = threading.Lock()
        self._waiting: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._running: set[Future[Any]] = set()
        self._abandoned: set[Future[Any]] = set()
        self._latest_start = 0.0

    async def run(self, function: Callable[[], T]) -> T:
        """Calls `function` with a copy of the caller's context variables."""
        return await asyncio.get_running_loop().run_in_executor(self, copy_context().run, function)

    def submit(self, function: Callable[..., T], /, *arguments: Any, **named: Any) -> Future[T]:
        # The future stays pending while its job runs, because a running future cannot be cancelled.
        job: Future[T] = Future()
        job.add_done_callback(self._make_room)
        with self._lock:
            self._waiting.append((job, partial(function, *arguments, **named)))
            self._start_waiting()
        return job

    def is_exhausted(self) -> bool:
        """Whether too many abandoned jobs still run, or jobs wait and no thread has become free for a long time."""
        stands_still = bool(self._waiting) and time.monotonic() > self._latest_start + limit(_STANDSTILL_SECONDS)
        return stands_still or len(self._abandoned) >= _ABANDONED_MAX

    def _make_room(self, job: Future[Any]) -> None:
        with self._lock:
            if job in self._running:
                self._running.remove(job)
                self._abandoned.add(job)
            self._start_waiting()

    def _start_waiting(self) -> None:
        while self._waiting and len(self._running) < self._size:
            job, function = self._waiting.popleft()
            if not job.done():
                self._running.add(job)
                self._latest_start = time.monotonic()
                self._executor.submit(self._work, job, function)

    def _work(self, job: Future[Any], function: Callable[[], Any]) -> None:
        _this_thread.job = job
        try:
            finish = partial(job.set_result, function())
        except BaseException as error:
            finish = partial(job.set_exception, error)
        del _this_thread.job
        with self._lock:
            self._running.discard(job)
            self._abandoned.discard(job)
        with suppress(InvalidStateError):
            finish()


workers = Threads(64)
"""The threads of requests. The event loop's own executor has too few on a small machine."""
spares = Threads(sys.maxsize)
"""The threads of deliveries, outside calls and cron runs. The sidecar limits their number, so none has to wait."""


def current_job() -> Future[Any] | None:
    return getattr(_this_thread, "job", None)


def are_exhausted() -> bool:
    return workers.is_exhausted() or spares.is_exhausted()
