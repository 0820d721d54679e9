"""The names and deadlines of flows. Tools read them, and no service acts on them."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from typing import Any

from ._durations import required_duration
from ._errors import DeclarationError
from ._events import Event, info


@dataclass(frozen=True)
class Step:
    """After `after`, one of `expect` is due `within` a time, in whole seconds.

    With `given`, that holds only in a flow that has that event too.
    """

    after: type[Event]
    expect: Sequence[type[Event]]
    _: KW_ONLY
    given: type[Event] | None = None
    within: timedelta | str = timedelta(seconds=30)
    owner: str | None = None
    """The service that owes the step; by default the publisher of the first expected event."""


def describe_flow(
    name: str, entry: type[Event], ends: Sequence[type[Event]], steps: Sequence[Step], within: timedelta | str | None
) -> dict[str, Any]:
    if within is not None:
        if not ends:
            raise DeclarationError(f"the flow {name} has a deadline and no end: list its `ends`")
        # A flow's deadline is stored as the step from its entry event to its ends.
        steps = [Step(entry, ends, within=within), *steps]
    return {
        "name": name,
        "entry": info(entry).qualified_name,
        "terminal": [info(event).qualified_name for event in ends],
        "steps": [_describe_step(name, step) for step in steps],
    }


def _describe_step(flow: str, step: Step) -> dict[str, Any]:
    if not isinstance(step.expect, Sequence) or not step.expect:
        raise DeclarationError(f"the flow {flow}: the step after {step.after.__name__} needs a list of expected events")
    within = required_duration(step.within, f"the flow {flow}: `within`", DeclarationError)
    return {
        "after": info(step.after).qualified_name,
        **({"given": info(step.given).qualified_name} if step.given else {}),
        "expect": [info(event).qualified_name for event in step.expect],
        "within_seconds": int(within.total_seconds()),
        "owner": step.owner or info(step.expect[0]).service,
    }
