"""Runs several deliveries or requests in one transaction, each as if the transaction were its own.

A batch never decides a failure. If a handler could tell the difference, the batch fails and its members run alone.
"""

import json
import logging
import time
from collections.abc import Callable, Coroutine, Sequence
from contextvars import Context, copy_context
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from ._database import Database, call, in_context
from ._handlers import Batchable
from ._hooks import MustRunAlone
from ._patience import limit
from ._statements import Statements
from ._tx import transaction
from ._watch import Watch, current_watch

Work = Callable[[Any, UUID, Any], Coroutine[Any, Any, dict[str, Any]]]
"""Runs a handler with its `db`, its seed and a step's locked state. It returns its object for `mesh.apply_batch`."""

# `mesh.begin_batch` sets this `lock_timeout`, so a handler that is quicker cannot have met it.
_LOCK_TIMEOUT_SECONDS = 0.1
_MEMBER_SECONDS_MAX = 1

log = logging.getLogger("sagamesh")


class BatchFailed(Exception):
    """This batch must not commit, although none of its handlers has failed."""


@dataclass(frozen=True)
class Member:
    work: Work
    variables: Context | None = None
    """The context variables of a request. A delivery starts with those of its list."""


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
        # The handlers that may have opened a subtransaction, and how many of those the server has allowed so far.
        self._nesting = 0
        self._nesting_allowed = 1
        self.handled: list[Handled | None] = []
        """In order, with `None` for an unclaimed one. Those for which no time or room was left are missing."""
        self.is_committing = False

    async def run(self, claim: str, claimed: str, *, timeout_seconds: float | None, within_seconds: float) -> None:
        """Claims with `mesh.<claim>(<claimed>)`. No handler starts after `within_seconds`, or the sidecar's limit."""
        if self._handler.habits.runs_alone:
            raise MustRunAlone("an earlier batch has found a hook")
        try:
            self._database._refuse_hooks()
            async with transaction(self._database, timeout_seconds) as db:
                await self._run_in(db, claim, claimed, within_seconds)
        except MustRunAlone as error:
            self._handler.habits.runs_alone = True
            log_running_alone(self._handler, str(error))
            raise

    async def _run_in(self, db: Any, claim: str, claimed: str, within_seconds: float) -> None:
        database, habits = self._database, self._handler.habits
        began, watch = time.perf_counter(), current_watch.get()
        assert watch, "only the library's adapters share, and they watch each transaction"
        watch.is_shared = True
        with database._share(db) as renew:
            claims = await call(database, db, claim, claimed)
            if not any(claims):
                self.handled = [None] * len(claims)
                return
            begun = await call(database, db, "begin_batch", json.dumps(habits.wants_survey))
            deadline = began + (within_seconds if begun["within_ms"] is None else begun["within_ms"] / 1000)
            with database._observe(db, self._statements):
                await self._handle_all(db, watch, claims, begun, deadline, renew)
            habits.has_always_reset &= self._has_reset
            results = [it.result if it else {"effects": []} for it in self.handled]
            await call(database, db, "apply_batch", json.dumps(results))
            renew()
        self.is_committing = True

    async def _handle_all(
        self,
        db: Any,
        watch: Watch,
        claims: list[Any],
        begun: dict[str, Any],
        deadline: float,
        renew: Callable[[], None],
    ) -> None:
        for member, claim, state in zip(self._members, claims, begun["states"] or [None] * len(claims), strict=True):
            if claim is None:
                self.handled.append(None)
                continue
            if any(self.handled) and (time.perf_counter() > deadline or not await self._has_room(db)):
                return
            renew()
            began = time.perf_counter()
            with watch.limiting_member(limit(_MEMBER_SECONDS_MAX)):
                work = self._handle(db, member, UUID(claim["seed"]), state)
                result = await in_context(_variables_of(member, watch), work)
                may_have_nested = self._statements.may_have_opened_subtransaction(is_schema_plain=begun["is_plain"])
                if self._statements.may_have_changed_session(is_schema_plain=begun["is_plain"]):
                    await self._reset(db, begun["survey"])
            seconds = time.perf_counter() - began
            if may_have_nested and seconds >= _LOCK_TIMEOUT_SECONDS:
                raise BatchFailed("a handler may have caught the batch's lock timeout")
            self._nesting += may_have_nested
            self.handled.append(Handled(result, seconds))

    async def _has_room(self, db: Any) -> bool:
        """PostgreSQL caches 64 subtransactions of a transaction. Any more slow down every session of the server."""
        if self._nesting >= self._nesting_allowed:
            self._nesting_allowed += await call(self._database, db, "batch_room", str(self._nesting))
        return self._nesting < self._nesting_allowed

    async def _handle(self, db: Any, member: Member, seed: UUID, state: Any) -> dict[str, Any]:
        self._statements.clear()
        result = await member.work(db, seed, state)
        await self._database._flush(db)
        return result

    async def _reset(self, db: Any, survey: Any) -> None:
        if survey is None:
            self._handler.habits.has_missed_survey = True
            raise BatchFailed("a handler may have changed its session, which later batches will restore")
        self._has_reset = True
        await call(self._database, db, "reset_session", json.dumps(survey))


def _variables_of(member: Member, watch: Watch) -> Context:
    """A copy that belongs to this transaction. The original stays as it is, in case its request has to run alone."""
    copy = copy_context() if member.variables is None else member.variables.copy()
    copy.run(current_watch.set, watch)
    return copy


def log_running_alone(handler: Batchable, why: str) -> None:
    """Logs a lasting reason, once for each handler."""
    if why not in handler.habits.logged_reasons:
        handler.habits.logged_reasons.add(why)
        log.warning("%s shares no transactions, despite its `batch`: %s", handler.name, why)


def log_failed_batch(name: str, error: Exception) -> None:
    """A member's own error is logged when it runs alone. Its text may quote values, so only its type appears here."""
    why = error if isinstance(error, BatchFailed | MustRunAlone) else type(error).__name__
    log.debug("the members of a batch of %s run alone: %s", name, why)
