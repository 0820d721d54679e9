"""Decides how long a request may wait for a lock. `libraries/queue-cases.json` tests it together with the runtime.

A request holds a connection while it waits, so a few requests a second for one locked row would take the whole pool.
Therefore, once a request has waited in vain, the others of its operation wait only briefly.
"""

import math

from ._patience import limit

# PostgreSQL takes a second to detect a deadlock, after which the request runs again.
_USUAL_SECONDS = 2
_BRIEF_MS = 100
_BRIEF_FOR_SECONDS = 2


class LockWaits:
    """The lock timeouts of one operation."""

    def __init__(self) -> None:
        self._brief_until = -math.inf

    def limit_ms(self, now: float) -> int:
        return _BRIEF_MS if now < self._brief_until else limit(_USUAL_SECONDS) * 1000

    def timed_out(self, now: float) -> None:
        self._brief_until = now + _BRIEF_FOR_SECONDS
