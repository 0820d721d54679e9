"""Keeps a stalled machine from failing a test, as the runtime's module of this name does."""

import os
from typing import TypeVar

Seconds = TypeVar("Seconds", int, float)


def limit(seconds: Seconds) -> Seconds:
    """The length of a time limit in this process."""
    return seconds + 3600 if os.environ.get("TESTKIT_PATIENT") == "1" else seconds
