"""The queue in which requests wait for a database connection.

Requests hold at most their share of the pool, so that deliveries always find a connection. The oldest request goes
first, and may wait for two seconds, so a burst is absorbed. If that order stayed under overload, every request would
begin just as its client gives up. So once the oldest request has waited in vain, the queue is *overloaded* until it is
empty: the newest goes first, and the others are refused quickly. These are CoDel and adaptive LIFO from "Fail at Scale"
(ACM Queue, 2015). The runtime has the same queue, and `libraries/queue-cases.json` tests both.

Several threads may share a queue, because Django under WSGI runs each request on an event loop of its own.
"""

import asyncio
import logging
import math
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import islice
from threading import Lock

from ._patience import limit

_WAIT_SECONDS = 2
_OVERLOADED_WAIT_SECONDS = 0.25
_WARN_EVERY_SECONDS = 60

HangUp = Callable[[], Awaitable[bool]]
"""Waits until the sender of a request has hung up. It returns `False` if the web framework cannot tell."""

log = logging.getLogger("sagamesh")


class Overloaded(Exception):
    """A request has waited for too long, or its client has left."""


@dataclass(frozen=True)
class Client:
    """What the server tells about the sender of a request. Django under ASGI cancels the request instead."""

    hang_up: HangUp | None = None
    has_left: Callable[[], bool] = lambda: False
    waited_seconds: float = 0
    """How long the request has waited for a thread of its WSGI server. That counts as time in the queue."""


@dataclass(eq=False)
class Gate:
    """Holds back the requests that wait to join a batch. Each time it opens, one of them gets a slot for the batch."""

    is_open: bool = False


@dataclass(eq=False)
class Ticket:
    """A request's place in the queue. `notify` is called on its event loop when it gets a slot or is refused."""

    client: Client
    notify: Callable[["Ticket"], None]
    gate: Gate | None = None
    loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    arrived_at: float = 0
    is_refused: bool = False


def share_of(pool: int) -> int:
    """The most connections of a pool that requests may hold."""
    return max(pool - math.ceil(pool / 8), 1)


class RequestQueue:
    """Hands out as many slots as `count_slots` returns, which may change."""

    def __init__(self, count_slots: Callable[[], int]) -> None:
        self._count_slots = count_slots
        self._slots = 0
        self._lock = Lock()
        self._waiting: OrderedDict[Ticket, None] = OrderedDict()
        self._running: set[Ticket] = set()
        self._decided: list[Ticket] = []
        self._nonempty_since = self._removed_at = -math.inf
        self._is_overloaded = False
        self._warned_at = -math.inf

    @asynccontextmanager
    async def slot(self, client: Client) -> AsyncIterator[None]:
        """The block in which a single request runs. Entering it may raise `Overloaded`."""
        decided = asyncio.Event()
        ticket = Ticket(client, lambda _: decided.set())
        try:
            self.enter(ticket)
            with self.watching(ticket):
                await decided.wait()
            if ticket.is_refused:
                raise Overloaded
            yield
        finally:
            self.leave(ticket)

    def enter(self, ticket: Ticket) -> None:
        self._slots = self._count_slots()
        with self._changing() as now:
            ticket.arrived_at = now - ticket.client.waited_seconds
            if newest := next(reversed(self._waiting), None):
                ticket.arrived_at = max(ticket.arrived_at, newest.arrived_at)
            elif ticket.arrived_at >= self._removed_at:
                # The queue was empty, and this request was not waiting in the server then.
                self._nonempty_since = ticket.arrived_at
                self._is_overloaded = False
            self._waiting[ticket] = None
            if ticket.client.has_left():
                self._drop(ticket, now)
            elif ticket.gate is None:
                self._dispatch(now)

    @contextmanager
    def watching(self, ticket: Ticket) -> Iterator[None]:
        """The block in which a request waits. It is refused when its time is up or its client hangs up."""

        def expire(seconds: float) -> None:
            with self._changing() as now:
                # A timer may ring a little early.
                self._expire(max(now, ticket.arrived_at + seconds))

        async def listen(hang_up: HangUp) -> None:
            if await hang_up():
                with self._changing() as now:
                    if ticket in self._waiting:
                        self._drop(ticket, now)

        watchers: list[asyncio.TimerHandle | asyncio.Task[None]] = []
        if ticket in self._waiting:
            for seconds in (_OVERLOADED_WAIT_SECONDS, limit(_WAIT_SECONDS)):
                watchers.append(ticket.loop.call_at(ticket.arrived_at + seconds, expire, seconds))
            if ticket.client.hang_up:
                watchers.append(ticket.loop.create_task(listen(ticket.client.hang_up)))
        try:
            yield
        finally:
            for watcher in watchers:
                watcher.cancel()

    def leave(self, ticket: Ticket) -> None:
        """Frees the request's slot, or its place if it still waits."""
        with self._changing() as now:
            if ticket in self._running:
                self._running.remove(ticket)
                self._dispatch(now)
            elif ticket in self._waiting:
                self._drop(ticket, now)

    def open(self, gate: Gate) -> None:
        with self._changing() as now:
            gate.is_open = True
            self._dispatch(now)

    def take(self, gate: Gate, count: int) -> list[Ticket]:
        """Takes up to `count` requests into a batch that has a slot."""
        with self._changing() as now:
            chosen = list(islice((ticket for ticket in self._in_order() if ticket.gate is gate), count))
            return [ticket for ticket in chosen if ticket in self._waiting and self._begin(ticket, now)]

    @contextmanager
    def _changing(self) -> Iterator[float]:
        """Holds the lock, and gives the time. Requests are notified afterwards, since they may use the queue again."""
        loop = asyncio.get_running_loop()
        with self._lock:
            yield loop.time()
            decided, self._decided = self._decided, []
        for ticket in decided:
            if ticket.loop is loop:
                ticket.notify(ticket)
            else:
                # The request may have been cancelled, and its loop closed.
                with suppress(RuntimeError):
                    ticket.loop.call_soon_threadsafe(ticket.notify, ticket)

    def _in_order(self) -> Iterator[Ticket]:
        return reversed(self._waiting) if self._is_overloaded else iter(self._waiting)

    def _dispatch(self, now: float) -> None:
        while len(self._running) < self._slots:
            ticket = next((ticket for ticket in self._in_order() if not ticket.gate or ticket.gate.is_open), None)
            if ticket is None:
                return
            if self._begin(ticket, now):
                self._running.add(ticket)
                self._decided.append(ticket)
                if ticket.gate:
                    ticket.gate.is_open = False

    def _begin(self, ticket: Ticket, now: float) -> bool:
        """Takes a request out of the queue, and returns whether its client is still there."""
        if ticket.client.has_left():
            self._drop(ticket, now)
        else:
            self._remove(ticket)
        return not ticket.is_refused

    def _drop(self, ticket: Ticket, now: float) -> None:
        """Refuses a request whose client has left. That may begin an overload, which shortens the others' time."""
        self._refuse(ticket, now)
        self._expire(now)

    def _expire(self, now: float) -> None:
        while oldest := next(iter(self._waiting), None):
            seconds = _OVERLOADED_WAIT_SECONDS if self._is_overloaded else limit(_WAIT_SECONDS)
            if now < oldest.arrived_at + seconds:
                return
            self._refuse(oldest, now)

    def _refuse(self, ticket: Ticket, now: float) -> None:
        if ticket is next(iter(self._waiting)) and now >= self._nonempty_since + limit(_WAIT_SECONDS):
            if not self._is_overloaded and now >= self._warned_at + _WARN_EVERY_SECONDS:
                self._warned_at = now
                log.warning("the service is overloaded, and refuses requests")
            self._is_overloaded = True
        ticket.is_refused = True
        self._decided.append(ticket)
        self._remove(ticket)

    def _remove(self, ticket: Ticket) -> None:
        del self._waiting[ticket]
        self._removed_at = ticket.loop.time()
