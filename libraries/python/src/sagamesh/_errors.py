"""The errors that handlers raise, and the one for a wrong declaration."""

import math
from datetime import timedelta

from pydantic import ValidationError

from ._durations import required_duration


class DeclarationError(TypeError):
    """An event, a handler or a service is declared wrongly. It is raised when its module is imported."""


class Reject(Exception):
    """No retry can help: the delivery rolls back and becomes a dead letter with this reason."""


class RetryAfter(Exception):
    """The delivery rolls back and comes again after `delay`, such as `"1h"`, without using an attempt."""

    def __init__(self, delay: timedelta | str, reason: str = "the handler asked for a later delivery") -> None:
        super().__init__(reason)
        self.seconds = max(1, math.ceil(required_duration(delay, "the delay of RetryAfter").total_seconds()))


def faults(error: ValidationError) -> list[tuple[str, str]]:
    """Each invalid field and its fault. The values are left out, because they may be personal."""
    return [(".".join(map(str, fault["loc"])), fault["msg"]) for fault in error.errors()]


def summary(error: ValidationError) -> str:
    return "; ".join(f"{field}: {fault}" if field else fault for field, fault in faults(error))
