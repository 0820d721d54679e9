"""Decides how many requests share one transaction, and when it starts, as the runtime's module of this name does.

Sharing saves a commit and round trips, so requests wait for the transaction in progress and share the next one. But a
batch runs its handlers in turn, which hurts those that wait for I/O. The size of a batch therefore follows from the
ratio of a handler's time to the rest of its transaction, the overhead. All times are in seconds, and there is no I/O.
"""

from dataclasses import dataclass

# The handlers of a batch may take this many times as long as its overhead, within the limits of the budget.
_OVERHEADS = 10
_BUDGET_MIN = 0.05
_BUDGET_MAX = 0.5
# A smaller batch is not worth the loss of concurrency.
_SHARED_MIN = 4
# Up to this many run alone while the handler is not measured yet, or while a transaction is overdue.
_SINGLES = 8
# This many batches run one at a time after one has failed beside another, as when they lock the same rows.
_AFTER_CONTENTION = 128
# A batch of this size shows a surge.
_SURGE_SIZE = 24
# A smaller batch shows one too if a transaction's overhead is above this, as it is on cores that are full.
_COSTLY_OVERHEAD = 0.015
_COSTLY_SURGE_SIZE = 4
_SURGE_LASTS = 1
# The limits of the wait for the rest of a burst.
_LINGER_MIN = 0.003
_LINGER_MAX = 0.05
# A larger batch would save little, and would leave the services after this one idle meanwhile.
_BATCH_ENOUGH = 64


@dataclass(eq=False)
class Run:
    """A running transaction. From `overdue_at` on, other requests no longer wait for it."""

    began_at: float
    overdue_at: float
    is_concurrent: bool


class Sharing:
    """The running transactions of one operation, and the measurements of those that have ended."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._allowed = float(most)
        self._handler: float | None = None
        self._overhead = 0.0
        self._contended = 0
        self._surge_ends_at = float("-inf")
        self._running: set[Run] = set()
        self._latest: Run | None = None

    def start(self, ready: int, now: float) -> int:
        """How many of the `ready` requests start now, in one transaction."""
        size = self._size()
        if size == 1:
            return min(ready, 1)
        timely = sum(now < it.overdue_at for it in self._running)
        is_in_doubt = self._handler is None or timely < len(self._running)
        if is_in_doubt and ready + len(self._running) <= _SINGLES:
            return min(ready, 1)
        may_add = not self._contended and (self._handler is not None or timely < _SINGLES)
        return min(ready, size) if timely == 0 or (ready >= size and may_add) else 0

    def linger(self, now: float) -> float:
        """How long the first waiting request waits for others.

        In a surge they arrive in bursts, whose first would otherwise pay for a transaction of its own.
        """
        if now >= self._surge_ends_at or self._size() == 1:
            return 0
        return min(max(self._overhead, _LINGER_MIN), _LINGER_MAX)

    def enough(self) -> int:
        """The wait for a burst ends early once this many are ready."""
        return min(self._size(), _BATCH_ENOUGH)

    def overdue_at(self, now: float) -> float | None:
        """When the next running transaction becomes overdue."""
        return min((it.overdue_at for it in self._running if now < it.overdue_at), default=None)

    def began(self, size: int, now: float) -> Run:
        usual = min(self._overhead, _BUDGET_MAX) + min(self._each(), _BUDGET_MAX) * size
        self._latest = Run(now, now + _BUDGET_MIN + usual * 3, is_concurrent=bool(self._running))
        self._running.add(self._latest)
        is_costly = size >= _COSTLY_SURGE_SIZE and self._overhead > _COSTLY_OVERHEAD
        if size >= _SURGE_SIZE or is_costly:
            self._surge_ends_at = now + _SURGE_LASTS
        elif size == 1:
            # No burst has come, so the next lone request should not wait for one.
            self._surge_ends_at = float("-inf")
        return self._latest

    def ended(self, run: Run, handler_seconds: list[float] | None, now: float) -> None:
        """`handler_seconds` has the time of each request that is committed, and is empty if the batch has failed.

        It is `None` if the transaction says nothing about batches, as after an outage or the failure of a lone request.
        """
        self._running.remove(run)
        run.is_concurrent |= run is not self._latest
        if handler_seconds:
            self._contended = max(0, self._contended - (len(handler_seconds) > 1))
            self._allowed = min(self._allowed + len(handler_seconds) / 16, self._most)
            self._measure(run, handler_seconds, now)
        elif handler_seconds is None:
            return
        elif run.is_concurrent and not self._contended:
            # The batches may do well one at a time, so this does not count against their size.
            self._contended = _AFTER_CONTENTION
        else:
            self._allowed = max(self._allowed / 2, 1)

    def _measure(self, run: Run, handler_seconds: list[float], now: float) -> None:
        """The wait for a row that all transactions need does not count, because a batch would end it."""
        first, *others = handler_seconds
        handler = sum(others) / len(others) if others else first
        overhead = max(0.0, now - run.began_at - sum(handler_seconds))
        if self._handler is None:
            self._handler = handler
            self._overhead = overhead
            return
        if not others and run.is_concurrent and handler < _BUDGET_MAX:
            # A lone handler may have waited, so it only lowers the estimate, until a batch is tried again.
            handler = min(handler, self._handler * 63 / 64)
        self._handler = (self._handler * 3 + handler) / 4
        self._overhead = (self._overhead * 3 + overhead) / 4

    def _size(self) -> int:
        budget = min(max(self._overhead * _OVERHEADS, _BUDGET_MIN), _BUDGET_MAX)
        size = int(min(budget / max(self._each(), 1e-9), self._allowed))
        return 1 if size < min(_SHARED_MIN, self._most) else size

    def _each(self) -> float:
        """The first batches are small, since their handlers may be slow."""
        return _BUDGET_MIN / _SINGLES if self._handler is None else self._handler
