"""Collects the requests that arrive during a transaction of their operation, so that they can share the next one.

They wait in the pool's queue like any other request. A batch is formed only when it has a slot there.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import Context
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from ._queue import Client, Gate, Overloaded, RequestQueue, Ticket
from ._sharing import Run, Sharing

M = TypeVar("M")


@dataclass(eq=False)
class WaitingRequest(Generic[M]):
    """A request that waits for a batch, or for its turn to run alone."""

    member: M
    turn: asyncio.Future[None] = field(default_factory=asyncio.Future)
    """It is done once the request's batch has ended, or the request may run alone. It may raise `Overloaded`."""
    handler_seconds: list[float] | None = None
    """A request that has committed alone notes its handler's time here."""
    lone_run: Run | None = None
    """It is set if the request got a slot for a transaction of its own, without having been in a batch."""


class Batcher(Generic[M]):
    """The waiting requests of one operation on one event loop. `share` runs a batch, and returns its measurements."""

    def __init__(
        self, queue: RequestQueue, most: int, share: Callable[[Sequence[M]], Awaitable[list[float] | None]]
    ) -> None:
        self._queue = queue
        self._gate = Gate()
        self._sharing = Sharing(most)
        self._share = share
        self._waiting: dict[Ticket, WaitingRequest[M]] = {}
        # The loop keeps only weak references to its tasks.
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._lingers_until = 0.0

    @contextmanager
    def joined(self, member: M, client: Client) -> Iterator[WaitingRequest[M]]:
        """The block in which a request awaits its `turn`, and then runs alone if it has a `lone_run`."""
        request = WaitingRequest(member)
        ticket = Ticket(client, self._decided, self._gate)
        if not self._waiting:
            now = asyncio.get_running_loop().time()
            self._lingers_until = now + self._sharing.linger(now)
        self._waiting[ticket] = request
        try:
            self._queue.enter(ticket)
            self._start()
            with self._queue.watching(ticket):
                yield request
        finally:
            if request.lone_run:
                self._end(ticket, request.lone_run, request.handler_seconds)
            elif self._waiting.pop(ticket, None):
                self._queue.leave(ticket)

    def _start(self) -> None:
        """Asks for a slot if a transaction is due."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        self._gate.is_open = False
        if self._waiting and now < self._lingers_until and len(self._waiting) < self._sharing.enough():
            self._set_timer(loop, self._lingers_until)
            return
        # The burst has come, so those that its first batch leaves over wait for nothing but that batch.
        self._lingers_until = 0.0
        self._set_timer(loop, self._sharing.overdue_at(now) if self._waiting else None)
        if self._waiting and self._sharing.start(len(self._waiting), now):
            self._queue.open(self._gate)

    def _decided(self, ticket: Ticket) -> None:
        """The queue has refused a request, or has given it the slot for the next transaction."""
        if request := self._waiting.pop(ticket, None):
            if not ticket.is_refused:
                self._begin(ticket, request)
            elif not request.turn.cancelled():
                request.turn.set_exception(Overloaded())
        # A refusal lets no further transaction begin, and an overload refuses hundreds at once.
        if not (request and ticket.is_refused):
            self._start()

    def _begin(self, ticket: Ticket, leader: WaitingRequest[M]) -> None:
        now = ticket.loop.time()
        size = max(self._sharing.start(len(self._waiting) + 1, now), 1)
        group = [leader, *map(self._waiting.pop, self._queue.take(self._gate, size - 1))]
        run = self._sharing.began(len(group), now)
        if len(group) == 1:
            leader.lone_run = run
            _wake(leader)
        else:
            # The task is no request's, so it has no client's variables, and no client that leaves can cancel it.
            task = ticket.loop.create_task(self._run(ticket, group, run), context=Context())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def _set_timer(self, loop: asyncio.AbstractEventLoop, at: float | None) -> None:
        def ring() -> None:
            self._timer = None
            self._start()

        if self._timer and self._timer.when() != at:
            self._timer.cancel()
            self._timer = None
        if at is not None and not self._timer:
            self._timer = loop.call_at(at, ring, context=Context())

    async def _run(self, ticket: Ticket, group: list[WaitingRequest[M]], run: Run) -> None:
        handler_seconds = None
        try:
            handler_seconds = await self._share([request.member for request in group])
            for request in group:
                _wake(request)
        finally:
            # A batch that was interrupted may still commit, so its requests must not run alone.
            for request in group:
                request.turn.cancel()
            self._end(ticket, run, handler_seconds)

    def _end(self, ticket: Ticket, run: Run, handler_seconds: list[float] | None) -> None:
        self._sharing.ended(run, handler_seconds, ticket.loop.time())
        # The next batch asks first, so that the slot goes to whichever request is next in the queue.
        self._start()
        self._queue.leave(ticket)


def _wake(request: WaitingRequest[M]) -> None:
    if not request.turn.cancelled():
        request.turn.set_result(None)
