"""Keeps a stalled machine from failing a test, as the runtime's module of this name does."""

import os
from typing import TypeVar

Seconds = TypeVar("Seconds", int, float)

_is_under_test = False


def allow_patience() -> None:
    """Lets `TESTKIT_PATIENT=1` add an hour to each limit. Only the test kit calls it, so production ignores that."""
    global _is_under_test
    _is_under_test = True


def limit(seconds: Seconds) -> Seconds:
    """The length of a time limit in this process."""
    return seconds + 3600 if _is_under_test and os.environ.get("TESTKIT_PATIENT") == "1" else seconds
