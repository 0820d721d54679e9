"""Reports a handler's error, without secrets and personal values."""

import json
import logging
import re
from collections.abc import Mapping
from traceback import walk_tb
from typing import Any

from pydantic import ValidationError

from ._errors import summary
from ._failures import reason, sqlstate
from ._redaction import for_log
from ._stack import chain_of
from ._tracing import continued, traceparent

_STATE = "_sagamesh_state"
_OF_DATABASE_ERRORS = ("sqlstate", "pgcode", "statement")


def note_state(error: BaseException, state: Any) -> None:
    """Notes the stored state that a step has locked, since its error may quote it."""
    vars(error)[_STATE] = state


def noted_state(error: BaseException) -> Any:
    return vars(error).get(_STATE)


def message_of(error: BaseException) -> str:
    """An error's message, without the values that Pydantic, a driver or an ORM adds to it."""
    if isinstance(error, ValidationError):
        return summary(error)
    return reason(error) if sqlstate(error) or hasattr(error, "statement") else str(error)


def log_failure(name: str, error: Exception, given: Any, carrier: Mapping[str, Any], **fields: object) -> None:
    """Logs a handler's stack in the trace of `carrier`. The line names that trace also without OpenTelemetry.

    The record has no `exc_info`, from which a formatter would print the error's own text, and with it `given`.
    """
    if found := re.match(r"[0-9a-f]{2}-([0-9a-f]{32})-", str(carrier.get("traceparent") or traceparent())):
        fields["trace"] = found[1]
    known = "".join(f" {field}={json.dumps(value)}" for field, value in fields.items() if value)
    stacks = [_traceback(it, given, fields.get("key")) for it in chain_of(error)]
    with continued(carrier):
        logging.getLogger("sagamesh").error("%s failed%s\n%s", name, known, "\n\nIt has caused:\n\n".join(stacks[::-1]))


def _traceback(error: BaseException, given: Any, key: object) -> str:
    """As Python prints it, but without the lines of the source, which may hold a key."""
    frames = [
        f'  File "{frame.f_code.co_filename}", line {line}, in {frame.f_code.co_qualname}'
        for frame, line in walk_tb(error.__traceback__)
    ]
    # An application's own error around that of the database keeps its message.
    is_of_library = isinstance(error, ValidationError) or any(hasattr(error, it) for it in _OF_DATABASE_ERRORS)
    message = for_log(message_of(error) if is_of_library else str(error), given, key)
    return "\n".join(["Traceback (most recent call last):", *frames, f"{type(error).__name__}: {message}"])
