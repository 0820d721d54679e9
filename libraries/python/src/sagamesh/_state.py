"""Moves a saga's state between its class and its stored JSON."""

import json
from typing import Any

from pydantic import ValidationError
from pydantic_core import to_json

from ._errors import Reject, summary
from ._saga import S, Saga
from ._stored import adapter_of, to_stored

_STATE_BYTES_MAX = 128 * 1024


class DroppedField(Reject):
    """A state has a field that its class lacks."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(message)
        self.field = field


def load(saga: type[S], stored: Any, version: int, noun: str = "the stored state") -> S:
    """Reads a stored state, and upcasts it one version at a time. Errors call it `noun`."""
    declared = saga.__saga__
    if version < 0:
        remedy = "discard this event, or set them with `meshctl flows correct` and redrive it"
        raise Reject(f"the saga has ended, and its personal fields have expired: {remedy}")
    if version > declared.version:
        # No rejection: a newer replica can take the retry.
        raise RuntimeError(f"the state has version {version}, and this build knows only version {declared.version}")
    for older in range(version, declared.version):
        if older not in declared.upcasts:
            raise Reject(f"the state has version {older}: add `upcasts={{{older}: ...}}` to {saga.__name__}")
        try:
            stored = declared.upcasts[older](stored)
        except Exception as error:
            raise Reject(f"the upcast from version {older} failed: {error!r}") from error
    text = json.dumps(stored)
    try:
        state = saga.model_validate_json(text)
    except ValidationError as error:
        raise Reject(f"{noun} cannot be read: {summary(error)}") from None
    # An upcast may drop fields on purpose. Without one, the saga would forget what it has done.
    if version == declared.version and (field := _dropped(stored, state.model_dump(mode="json", by_alias=True))):
        remedy = f"set `version={version + 1}` and add an upcast"
        path = ".".join(field)
        raise DroppedField(path, f"{noun} has `{path}`, which this build would drop: {remedy}")
    return state


def _dropped(stored: Any, written: Any) -> list[str]:
    """The path of a field that has a value in `stored`, and is missing in `written`."""
    if isinstance(stored, list) and isinstance(written, list):
        return next(filter(None, map(_dropped, stored, written)), [])
    if isinstance(stored, dict) and isinstance(written, dict):
        for name, value in stored.items():
            if name not in written and value is not None:
                return [name]
            if inner := _dropped(value, written.get(name)):
                return [name, *inner]
    return []


def store(state: Saga) -> Any:
    """The state's JSON. It is read back, so that a bad value fails the step that made it, and not every later one."""
    stored = to_stored(adapter_of(type(state)), state, "the new state")
    if (size := len(to_json(stored))) > _STATE_BYTES_MAX:
        raise Reject(f"the new state has {size} bytes, and the limit is {_STATE_BYTES_MAX}")
    return stored
