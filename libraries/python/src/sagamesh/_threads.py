"""Runs blocking handlers in threads. No job waits for one: the queue limits requests, and the sidecar its deliveries.

Python cannot stop a thread. So an overdue job is abandoned: its caller goes on, while the thread keeps running.
"""

import asyncio
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future, InvalidStateError, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T")

_ABANDONED_MAX = 512

_this_thread = threading.local()


class Threads(Executor):
    """To abandon a running job, cancel its future or give it an exception."""

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(sys.maxsize, "sagamesh")
        self._lock = threading.Lock()
        self._running: set[Future[Any]] = set()
        self._abandoned: set[Future[Any]] = set()

    async def run(self, function: Callable[[], T]) -> T:
        """Calls `function` with a copy of the caller's context variables."""
        return await asyncio.get_running_loop().run_in_executor(self, copy_context().run, function)

    def submit(self, function: Callable[..., T], /, *arguments: Any, **named: Any) -> Future[T]:
        # The future stays pending while its job runs, because a running future cannot be cancelled.
        job: Future[T] = Future()
        job.add_done_callback(self._abandon)
        with self._lock:
            self._running.add(job)
        self._executor.submit(self._work, job, partial(function, *arguments, **named))
        return job

    def are_exhausted(self) -> bool:
        """Whether too many abandoned jobs still run."""
        return len(self._abandoned) >= _ABANDONED_MAX

    def _abandon(self, job: Future[Any]) -> None:
        with self._lock:
            if job in self._running:
                self._running.remove(job)
                self._abandoned.add(job)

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


threads = Threads()


def current_job() -> Future[Any] | None:
    return getattr(_this_thread, "job", None)
