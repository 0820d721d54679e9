"""Runs several deliveries or requests in one transaction, each as if the transaction were its own.

Only plain statements on a plain schema share one, so a handler leaves nothing behind but its rows. A handler that
fails before it has sent any SQL leaves the batch with its error. After any other failure, all members run alone.
"""

import json
import logging
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import Context, copy_context
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from ._database import Database, call, in_context
from ._failures import sqlstate
from ._handlers import Batchable
from ._hooks import MustRunAlone
from ._patience import limit
from ._screen import Screen
from ._tx import transaction
from ._watch import Watch, current_watch

Work = Callable[[Any, UUID, Any], Coroutine[Any, Any, dict[str, Any]]]
"""Runs a handler with its `db`, its seed and a step's locked state. It returns its object for `mesh.apply_batch`."""
Scope = Callable[[], AbstractContextManager[object]]
"""A block that a web framework opens around each request, and that keeps its state in context variables."""

_MEMBER_SECONDS_MAX = 1

log = logging.getLogger("sagamesh")


@dataclass(frozen=True)
class Member:
    work: Work
    variables: Context | None = None
    """The context variables of a request. Without them, a delivery starts with those of its list."""


@dataclass(frozen=True)
class Handled:
    result: dict[str, Any]
    seconds: float


class Batch:
    """One transaction of `handler`. An error that `run` raises has rolled all of it back."""

    def __init__(self, database: Database[Any], handler: Batchable, members: Sequence[Member]) -> None:
        self._database = database
        self._handler = handler
        self._members = members
        self._screen = Screen()
        self.handled: list[Handled | None] = []
        """In order, with `None` for an unclaimed or failed one. Those for which no time was left are missing."""
        self.errors: dict[int, Exception] = {}
        """The errors of those that have left, by index. Only the commit proves that the batch has not caused them."""
        self.is_committing = False

    async def run(self, claim: str, claimed: str, *, timeout_seconds: float | None, within_seconds: float) -> None:
        """Claims with `mesh.<claim>(<claimed>)`. No handler starts after `within_seconds`, or the sidecar's limit."""
        if why := self._handler.alone.why:
            raise MustRunAlone(why)
        try:
            self._database._refuse_hooks()
            async with transaction(self._database, timeout_seconds) as db:
                await self._run_in(db, claim, claimed, within_seconds)
        except Exception as error:
            # A handler or its ORM may have raised another error in place of the refusal.
            refusal = error if isinstance(error, MustRunAlone) else self._screen.refusal
            if refusal:
                keep_alone(self._handler, str(refusal))
            raise

    async def _run_in(self, db: Any, claim: str, claimed: str, within_seconds: float) -> None:
        database = self._database
        began = time.perf_counter()
        watch = current_watch.get()
        assert watch, "only the library's adapters share, and they watch each transaction"
        watch.is_shared = True
        claims = await call(database, db, claim, claimed)
        if not any(claims):
            self.handled = [None] * len(claims)
            return
        begun = await call(database, db, "begin_batch")
        if begun["not_plain"]:
            raise MustRunAlone(begun["not_plain"])
        deadline = began + (within_seconds if begun["within_ms"] is None else begun["within_ms"] / 1000)
        with database._screen(db, self._screen), database._share(db) as renew:
            await self._handle_all(db, watch, claims, begun["states"], deadline, renew)
            renew()
        results: list[Any] = [it.result if it else {"effects": []} for it in self.handled]
        for index in self.errors:
            results[index] = None
        await call(database, db, "apply_batch", json.dumps(results))
        self.is_committing = True

    async def _handle_all(
        self,
        db: Any,
        watch: Watch,
        claims: list[Any],
        states: list[Any] | None,
        deadline: float,
        renew: Callable[[], None],
    ) -> None:
        for member, claim, state in zip(self._members, claims, states or [None] * len(claims), strict=True):
            if claim is None:
                self.handled.append(None)
                continue
            if (any(self.handled) or self.errors) and time.perf_counter() > deadline:
                return
            renew()
            began = time.perf_counter()
            with watch.limiting_member(limit(_MEMBER_SECONDS_MAX)):
                work = self._handle(db, member, UUID(claim["seed"]), state)
                result = await in_context(_variables_of(member, watch), work)
            if isinstance(result, Exception):
                self.errors[len(self.handled)] = result
                self.handled.append(None)
            else:
                self.handled.append(Handled(result, time.perf_counter() - began))

    async def _handle(self, db: Any, member: Member, seed: UUID, state: Any) -> dict[str, Any] | Exception:
        self._screen.begin_handler()
        try:
            result = await member.work(db, seed, state)
        except Exception as error:
            # An error of a database may be a lost race, after which the handler runs again without using an attempt.
            if self._screen.has_sent or self._screen.refusal or isinstance(error, MustRunAlone) or sqlstate(error):
                raise
            self._database._discard(db)
            return error
        await self._database._flush(db)
        self._screen.end_handler()
        return result


@contextmanager
def members_of(works: Sequence[Work], scope: Scope | None) -> Iterator[list[Member]]:
    """Gives each delivery a scope of its own. As that of a lone delivery does, it ends only after the transaction."""
    if scope is None:
        yield [Member(work) for work in works]
        return
    with ExitStack() as scopes:
        members = []
        for work in works:
            variables = copy_context()
            own = ExitStack()
            variables.run(own.enter_context, scope())
            scopes.callback(variables.run, own.close)
            members.append(Member(work, variables))
        yield members


def _variables_of(member: Member, watch: Watch) -> Context:
    """A copy that belongs to this transaction. The original stays as it is, in case its request has to run alone."""
    copy = copy_context() if member.variables is None else member.variables.copy()
    copy.run(current_watch.set, watch)
    return copy


def keep_alone(handler: Batchable, why: str) -> None:
    """Ends the batches of `handler` for the life of the process. Only the first reason is kept and logged."""
    if handler.alone.why is None:
        handler.alone.why = why
        log.warning("%s runs alone from now on: %s", handler.name, why)


def log_failed_batch(name: str, error: Exception) -> None:
    """A member's own error is logged when it runs alone. Its text may quote values, so only its type appears here."""
    why = error if isinstance(error, MustRunAlone) else type(error).__name__
    log.debug("the members of a batch of %s run alone: %s", name, why)
