"""Keeps the request that the application is serving, so that a named publisher can record it or join its replay."""

import json
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote
from weakref import WeakValueDictionary

from ._database import Database
from ._health import sandbox_trouble
from ._http import Request
from ._record import Received, encode_record
from ._secrets import Secrets
from ._signature import is_direct

recorded_publishers: WeakValueDictionary[str, Database[Any]] = WeakValueDictionary()
"""The adapter of each, for the middleware, which is given no service."""


@dataclass
class Caller:
    """The sender of the request that is being served."""

    id: str | None = None
    """Your authentication sets it, and finds it here again in a rerun. It is recorded, so it must be no credential."""
    is_rerun: bool = False
    """True only in the sandbox of a replay, whose requests have no credentials and no CSRF token."""
    context: Mapping[str, str] = field(default_factory=dict)
    """In a rerun, the context of the request's events."""


@dataclass(frozen=True)
class Rerun:
    """The header `mesh-rerun`."""

    publisher: str
    id: str
    caller: Caller

    async def refusal(self) -> str | None:
        """The reason not to run the route, which may commit on the real database before it reaches its publisher."""
        database = recorded_publishers.get(self.publisher)
        return await sandbox_trouble(database) if database else None


class Incoming:
    """A request, from its middleware's view. `receive` gives its parts, or `None` if its body is unknown."""

    def __init__(self, head: Request, receive: Callable[[], Received | None]) -> None:
        self.rerun = _rerun_of(head)
        self.caller = self.rerun.caller if self.rerun else Caller()
        self._receive = receive
        self._is_taken = False
        self._has_ended = False

    @contextmanager
    def serving(self) -> Iterator[None]:
        token = current.set(self)
        try:
            yield
        finally:
            # A task that the request has started keeps a copy of the variable.
            self._has_ended = True
            current.reset(token)

    def take(self, publisher: str) -> bool:
        """Whether a block of this publisher stands for the request. Only one does, so that a replay sends it once."""
        if self._is_taken or self._has_ended or (self.rerun and self.rerun.publisher != publisher):
            return False
        self._is_taken = True
        return True

    def release(self) -> None:
        """Leaves the request to the next block, after one that has published nothing."""
        self._is_taken = False

    def record(self, recording: Secrets) -> str | None:
        received = None if self.rerun else self._receive()
        return encode_record(received, self.caller.id, recording) if received else None


current: ContextVar[Incoming | None] = ContextVar("sagamesh.incoming", default=None)


def caller() -> Caller:
    """The sender of the request that is being served, behind the middleware that records requests."""
    incoming = current.get()
    return incoming.caller if incoming else Caller()


def _rerun_of(head: Request) -> Rerun | None:
    """Outside a sandbox the header means nothing, whoever has sent or signed it."""
    header = head.headers.get("mesh-rerun")
    if os.environ.get("MESH_SANDBOX") != "replay" or header is None or not is_direct(head):
        return None
    sent = json.loads(unquote(header))
    return Rerun(sent["publisher"], sent["rerun"], Caller(sent["caller"], is_rerun=True, context=sent["context"]))
