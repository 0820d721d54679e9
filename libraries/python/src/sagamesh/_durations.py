"""Reads a duration as the sidecar does."""

import re
from datetime import timedelta

# A unit is known by its beginning, as in `m`, `min` and `minutes`. The first that fits counts.
_UNITS = {"n": 1e-9, "u": 1e-6, "µ": 1e-6, "ms": 1e-3, "milli": 1e-3, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_PART = re.compile(rf"(\d+(?:\.\d+)?)({'|'.join(_UNITS)})")


def seconds_of(duration: timedelta | str) -> float | None:
    """The length of a text such as `"1m 30s"`, or `None` if it has none. `meshctl sync` refuses an invalid text."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    parts = _PART.findall("".join(duration.lower().split()))
    return sum(float(count) * _UNITS[unit] for count, unit in parts) or None
