"""The state that one transaction shares with its adapter's sentinel."""

import math
import time
from collections.abc import Callable, Iterator
from concurrent.futures import InvalidStateError
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from threading import Lock
from typing import Any

from ._drivers import cut, takes_writes
from ._failures import Fault, NoConnection, blame, is_busy, reports_trouble, sqlstate
from ._patience import limit
from ._threads import current_job

_CHECKOUT_SECONDS_MAX = 15
# The sidecar allows for this wait beside a delivery's timeout.
_DELIVERY_CHECKOUT_SECONDS = 5
_IDLE_SECONDS_MAX = 30

time_limit: ContextVar[float | None] = ContextVar("time_limit", default=None)
"""The seconds that the next transaction may take."""
lock_limit: ContextVar[int | None] = ContextVar("lock_limit", default=None)
"""The `lock_timeout` in milliseconds that the next claim of a request sets for its transaction."""
current_watch: "ContextVar[Watch | None]" = ContextVar("current_watch", default=None)


class Watch:
    """One transaction, from the wait for its connection until that is returned."""

    def __init__(self, seconds: float | None, *, is_direct: Callable[[], bool]) -> None:
        self.seconds = seconds
        self._is_direct = is_direct
        self.connection: Any = None
        """The driver's connection."""
        self.taken_at = 0.0
        """When the connection has left its pool."""
        self.asked_at: float | None = None
        """Since when the connection owes its first answer, which waits for no lock."""
        self.give_back: Callable[[], Callable[[], None] | None] = lambda: None
        """Frees the connection's place in the pool while the handler still runs. Its result undoes that."""
        self.cancel: Callable[[], None] = lambda: None
        """Cancels the transaction's block, if that is async."""
        self.has_begun = self.is_committing = self.is_down = self.is_overdue = False
        self.is_refused = False
        """Whether a busy pooler has closed the connection, so that new ones would only add to its load."""
        self.is_repeated = False
        """Whether the begin has lost a connection, and is on its second."""
        self.is_shared = False
        """Whether it is the transaction of a batch."""
        self.is_sent_back = False
        """Whether the wait for a connection was given up."""
        self._waits_until = math.inf if seconds is None else time.monotonic() + self.checkout_seconds
        self._deadline = math.inf
        self._member_deadline = math.inf
        self._job = current_job()
        self._is_released = False
        self._undo: Callable[[], None] | None = None
        self._lock = Lock()

    @property
    def checkout_seconds(self) -> float:
        """The longest wait for a connection. It is no part of the transaction's time."""
        return limit(_CHECKOUT_SECONDS_MAX if self.seconds is None else _DELIVERY_CHECKOUT_SECONDS)

    def begin(self) -> None:
        """The connection has answered. From here on, an error is the work's unless `saw` finds otherwise."""
        with self._lock:
            if self.is_sent_back:
                raise NoConnection()
            if self.seconds is not None:
                self._deadline = time.monotonic() + self.seconds
            self.has_begun = True
            self.is_down = False
            self.is_refused = False
            self.asked_at = None

    def send_back(self, fault: Fault) -> None:
        """Ends a wait that has lasted too long. Not every pool takes a timeout for one caller."""
        with self._lock:
            is_waiting = self.connection is None and not (self.is_repeated or self.is_sent_back or self._is_released)
            if not is_waiting or self.has_begun or time.monotonic() < self._waits_until:
                return
            self.is_sent_back = True
            self.cancel()
        if self._job:
            blame(error := NoConnection(), fault)
            with suppress(InvalidStateError):
                self._job.set_exception(error)

    def start_over(self) -> bool:
        """Prepares a second begin if the first has lost its connection, and returns whether it has."""
        with self._lock:
            if self.has_begun or self.is_repeated or not self.is_down:
                return False
            self.is_repeated = True
            self._is_released = False
            self.connection = None
            self.asked_at = None
        return True

    def saw(self, error: BaseException | None = None) -> None:
        """Notes an error of this transaction's own connection, and whether that connection is broken."""
        self.is_refused |= bool(error and not self.has_begun and is_busy(error))
        if getattr(self.connection, "broken", False):
            self.is_down = True
        elif error and reports_trouble(error):
            # A handler can make its own transaction read-only. Behind a pooler the announcements may be stale.
            self.is_down |= not (sqlstate(error) == "25006" and self._is_direct() and takes_writes(self.connection))

    @contextmanager
    def limiting_member(self, seconds: float) -> Iterator[None]:
        """The block of one handler of a batch. The transaction expires if that takes more than `seconds`."""
        self._member_deadline = time.monotonic() + seconds
        try:
            yield
        finally:
            with self._lock:
                self._member_deadline = math.inf
        if self.is_overdue:
            raise self.overdue()

    def expire(self) -> bool:
        """Cuts the connection and abandons a blocking handler if the time is up, and returns whether it has."""
        with self._lock:
            is_late = time.monotonic() > min(self._deadline, self._member_deadline)
            if not (is_late and self.has_begun) or self.is_overdue or self._is_released:
                return False
            self.is_overdue = True
            self._undo = self.give_back()
            cut(self.connection)
        if self._job:
            with suppress(InvalidStateError):
                self._job.set_exception(self.overdue())
        return True

    def overdue(self) -> TimeoutError:
        """The error of a transaction that has expired."""
        if time.monotonic() > self._deadline:
            error = TimeoutError(f"the transaction took more than {self.seconds:g} s: raise its `timeout`")
        else:
            error = TimeoutError("a handler is too slow for its batch")
        blame(error, Fault.WORK)
        return error

    def release(self) -> None:
        """Call it before the connection returns to its pool, where it is no longer this transaction's to cut."""
        with self._lock:
            self._is_released = True
        undo, self._undo = self._undo, None
        if undo:
            undo()


def selection(function: str, placeholders: list[str]) -> str:
    """The statement that calls `mesh.<function>`, and sets the limits that a watched transaction needs."""
    statement = f"select mesh.{function}({', '.join(placeholders)})"
    watch = current_watch.get()
    if watch is None:
        return statement
    # A delivery's claim limits its idle time itself.
    if function in ("claim_request", "claim_redo"):
        statement += f", {_default('idle_in_transaction_session_timeout', f'{limit(_IDLE_SECONDS_MAX)}s')}"
        # The drivers send their own `begin`. A function in `from` runs first, so the limit covers the claim too.
        milliseconds = lock_limit.get()
        return f"{statement} from set_config('lock_timeout', '{milliseconds}', true)" if milliseconds else statement
    # The sentinel cannot end a session behind a pooler, so a statement would run on with its locks after a cut, unless
    # the server looks for its client. Not every system can.
    if function == ("begin_batch" if watch.is_shared else "claim_all") and not watch._is_direct():
        checking = _default("client_connection_check_interval", "250ms")
        return f"{statement}, case when version() ~ 'linux' then {checking} end"
    return statement


def _default(name: str, value: str) -> str:
    """An expression that sets `name` for this transaction, unless it is set already."""
    return f"case when current_setting('{name}', true) = '0' then set_config('{name}', '{value}', true) end"
