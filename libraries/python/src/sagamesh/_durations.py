"""Reads a duration as the sidecar does. `libraries/duration-cases.json` tests both."""

import re
from datetime import timedelta

_SPELLINGS = {
    1e-9: "nanos nsec ns",
    1e-6: "usec us µs",
    1e-3: "millis msec ms",
    1: "seconds second secs sec s",
    60: "minutes minute mins min m",
    3600: "hours hour hrs hr h",
    86_400: "days day d",
    604_800: "weeks week wks wk w",
    2_630_016: "months month M",
    31_557_600: "years year yrs yr y",
}
_UNITS = {unit: seconds for seconds, units in _SPELLINGS.items() for unit in units.split()}
_PART = re.compile(r"([0-9]+(?:\.[0-9]+)?)([a-zA-Zµ]+)")

EXPECTED = 'a timedelta, or a text such as "90s" or "1h 30m"'


def duration_of(value: object) -> timedelta | None:
    """A `timedelta` itself, or the length of a text such as `"1m 30s"`. Anything else has none."""
    if isinstance(value, timedelta):
        return value
    if not isinstance(value, str) or not (text := "".join(value.split())) or _PART.sub("", text):
        return None
    try:
        return timedelta(seconds=sum(float(count) * _UNITS[unit] for count, unit in _PART.findall(text)))
    except (KeyError, OverflowError):
        return None


def required_duration(value: object, owner: str, error: type[Exception] = ValueError) -> timedelta:
    """Like `duration_of`, but raises `error`. `owner` names the argument."""
    if (duration := duration_of(value)) is None:
        raise error(f"{owner} is {value!r}, and must be {EXPECTED}")
    return duration
