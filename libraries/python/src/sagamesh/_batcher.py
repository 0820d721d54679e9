"""Collects the requests that arrive during a transaction of their operation, so that they can share the next one."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import Context
from dataclasses import dataclass, field
from itertools import islice
from typing import Generic, TypeVar

from ._sharing import Run, Sharing

M = TypeVar("M")


@dataclass(eq=False)
class WaitingRequest:
    """A request that waits for a batch, or for its turn to run alone."""

    turn: asyncio.Future[None] = field(default_factory=asyncio.Future)
    """It is done once the request's batch has ended, or the request may run alone."""
    handler_seconds: list[float] | None = None
    """A request that has committed alone notes its handler's time here."""
    lone_run: Run | None = None
    """It is set if the request got a transaction of its own, without having been in a batch."""


class Batcher(Generic[M]):
    """The waiting requests of one operation on one event loop. `share` runs a batch, and returns its measurements."""

    def __init__(self, most: int, share: Callable[[Sequence[M]], Awaitable[list[float] | None]]) -> None:
        self._sharing = Sharing(most)
        self._share = share
        self._waiting: dict[WaitingRequest, M] = {}
        # The loop keeps only weak references to its tasks.
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._lingers_until = 0.0

    @contextmanager
    def joined(self, member: M) -> Iterator[WaitingRequest]:
        """The block in which a request awaits its `turn`, and then runs alone unless a batch has settled it."""
        request = WaitingRequest()
        if not self._waiting:
            now = asyncio.get_running_loop().time()
            self._lingers_until = now + self._sharing.linger(now)
        self._waiting[request] = member
        self._start()
        try:
            yield request
        finally:
            self._waiting.pop(request, None)
            if request.lone_run:
                self._end(request.lone_run, request.handler_seconds)

    def _start(self) -> None:
        loop = asyncio.get_running_loop()
        now = loop.time()
        if now < self._lingers_until and len(self._waiting) < self._sharing.enough():
            self._set_timer(loop, self._lingers_until)
            return
        # The burst has come, so those that its first batch leaves over wait for nothing but that batch.
        self._lingers_until = 0.0
        while self._waiting and (size := self._sharing.start(len(self._waiting), now)):
            group = {request: self._waiting.pop(request) for request in list(islice(self._waiting, size))}
            run = self._sharing.began(size, now)
            if size == 1:
                [request] = group
                request.lone_run = run
                _wake(request)
            else:
                # The task is no request's, so it has no client's variables, and no client that leaves can cancel it.
                task = loop.create_task(self._run(group, run), context=Context())
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
        self._set_timer(loop, self._sharing.overdue_at(now) if self._waiting else None)

    def _set_timer(self, loop: asyncio.AbstractEventLoop, at: float | None) -> None:
        def ring() -> None:
            self._timer = None
            self._start()

        if self._timer and self._timer.when() != at:
            self._timer.cancel()
            self._timer = None
        if at is not None and not self._timer:
            self._timer = loop.call_at(at, ring, context=Context())

    async def _run(self, group: dict[WaitingRequest, M], run: Run) -> None:
        handler_seconds = None
        try:
            handler_seconds = await self._share(list(group.values()))
            for request in group:
                _wake(request)
        finally:
            # A batch that was interrupted may still commit, so its requests must not run alone.
            for request in group:
                request.turn.cancel()
            self._end(run, handler_seconds)

    def _end(self, run: Run, handler_seconds: list[float] | None) -> None:
        self._sharing.ended(run, handler_seconds, asyncio.get_running_loop().time())
        self._start()


def _wake(request: WaitingRequest) -> None:
    if not request.turn.cancelled():
        request.turn.set_result(None)
