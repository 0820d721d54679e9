"""Runs several deliveries or requests in one transaction, each as if the transaction were its own."""

import json
import time
from collections.abc import Callable, Coroutine, Sequence
from contextvars import Context
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from ._database import Database, call, in_context
from ._handlers import Batchable
from ._statements import Statements
from ._tx import transaction
from ._watch import current_watch

Work = Callable[[Any, UUID, Any], Coroutine[Any, Any, dict[str, Any]]]
"""Runs a handler with its `db`, its seed and a step's locked state. It returns its object for `mesh.apply_batch`."""


class SurveyMissing(Exception):
    """A handler may have changed the session, and the batch has no survey to restore it from."""


@dataclass(frozen=True)
class Member:
    work: Work
    variables: Context | None = None
    """The context variables of a request, which its handler runs with."""


@dataclass(frozen=True)
class Handled:
    result: dict[str, Any]
    seconds: float


class Batch:
    """One transaction of `handler`. Any error rolls all of it back."""

    def __init__(self, database: Database[Any], handler: Batchable, members: Sequence[Member]) -> None:
        self._database, self._handler, self._members = database, handler, members
        self._statements = Statements()
        self._has_reset = False
        self.handled: list[Handled | None] = []
        """In the members' order, with `None` for an unclaimed one. Those for which no time was left are missing."""
        self.is_committing = False

    async def run(self, claim: str, claimed: str, *, timeout_seconds: float | None, within_seconds: float) -> None:
        """Claims with `mesh.<claim>(<claimed>)`. No handler starts after `within_seconds`, or the sidecar's limit."""
        database, surveys = self._database, self._handler.surveys
        async with transaction(database, timeout_seconds) as db:
            began = time.perf_counter()
            claims = await call(database, db, claim, claimed)
            if not any(claims):
                self.handled = [None] * len(claims)
                return
            begun = await call(database, db, "begin_batch", json.dumps(surveys.is_wanted))
            deadline = began + (within_seconds if begun["within_ms"] is None else begun["within_ms"] / 1000)
            with database._observe(db, self._statements):
                await self._handle_all(db, claims, begun, deadline)
            surveys.note_batch(has_reset=self._has_reset)
            results = [it.result if it else {"effects": []} for it in self.handled]
            await call(database, db, "apply_batch", json.dumps(results))
            self.is_committing = True

    async def _handle_all(self, db: Any, claims: list[Any], begun: dict[str, Any], deadline: float) -> None:
        is_first = True
        for member, claim, state in zip(self._members, claims, begun["states"] or [None] * len(claims), strict=True):
            if claim is None:
                self.handled.append(None)
                continue
            began = time.perf_counter()
            if not is_first:
                if began > deadline:
                    return
                self._database._forget(db)
            is_first = False
            work = self._handle(db, member, UUID(claim["seed"]), state)
            result = await (work if member.variables is None else in_context(_watched(member.variables), work))
            if self._statements.may_have_changed_session(is_schema_plain=begun["is_plain"]):
                await self._reset(db, begun["survey"])
            self.handled.append(Handled(result, time.perf_counter() - began))

    async def _handle(self, db: Any, member: Member, seed: UUID, state: Any) -> dict[str, Any]:
        self._statements.clear()
        result = await member.work(db, seed, state)
        await self._database._flush(db)
        return result

    async def _reset(self, db: Any, survey: Any) -> None:
        if survey is None:
            self._handler.surveys.insist()
            raise SurveyMissing(f"{self._handler.name} may have changed its session: later batches will restore it")
        self._has_reset = True
        await call(self._database, db, "reset_session", json.dumps(survey))


def _watched(variables: Context) -> Context:
    """A copy that belongs to this transaction. The original stays as it is, in case its request has to run alone."""
    copy = variables.copy()
    copy.run(current_watch.set, current_watch.get())
    return copy
