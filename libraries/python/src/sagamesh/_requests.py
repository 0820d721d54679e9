"""Runs the requests of one operation that share a transaction."""

import asyncio
import json
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ._batch import Batch, Member, log_failed_batch
from ._database import run
from ._failures import FailedAfterCommit, Fault, fault_of, reason
from ._handlers import Operation
from ._patience import limit
from ._registry import Registry
from ._reports import log_failure

REQUESTS_MAX = 128
SHARED_BODY_BYTES_MAX = 16 * 1024
_WITHIN_SECONDS = 1

log = logging.getLogger("sagamesh")


@dataclass
class Joined:
    """A valid request that waits for a batch. Without a `reply` or an `error` afterwards, it has to run alone."""

    claim: str
    """The argument of `mesh.claim_request`."""
    member: Member
    reply: dict[str, Any] | None = None
    error: Exception | None = None
    may_be_done: bool = False
    """The outcome of its batch's commit is unknown."""
    was_abandoned: bool = False
    """Its batch was cut off, and holds its `Idempotency-Key` until the server has ended that session."""


async def share(service: Registry[Any], operation: Operation, requests: Sequence[Joined]) -> list[float] | None:
    """Gives the requests their replies, and returns the measurements for `Sharing.ended`."""
    database = service.database
    batch = Batch(database, operation, [it.member for it in requests])
    claims = f"[{','.join(it.claim for it in requests)}]"
    work = batch.run("claim_requests", claims, timeout_seconds=None, within_seconds=limit(_WITHIN_SECONDS))
    try:
        await run(work, is_async=database.is_async)
    except asyncio.CancelledError:
        # A handler raises this too, if it awaits a task that was cancelled.
        if batch.is_committing or ((task := asyncio.current_task()) and task.cancelling()):
            raise
        return []
    except FailedAfterCommit as error:
        claimed = [json.loads(it.claim) for it in requests]
        log_failure(
            f"a hook after a batch of {operation.name}", error, [[it["path"], it["body"]] for it in claimed], {}
        )
    except Exception as error:
        log_failed_batch(operation.name, error)
        for request in requests:
            request.was_abandoned = isinstance(error, TimeoutError)
        if batch.is_committing and fault_of(error) is Fault.OUTAGE:
            log.warning("%s: the outcome of a commit is unknown: %s", operation.name, reason(error))
            for request, handled in zip(requests, batch.handled, strict=False):
                request.may_be_done = handled is not None
        return None if fault_of(error) in (Fault.OUTAGE, Fault.BUSY_POOL) else []
    for index, failure in batch.errors.items():
        requests[index].error = failure
    done = [(request, handled) for request, handled in zip(requests, batch.handled, strict=False) if handled]
    for request, handled in done:
        request.reply = handled.result["reply"]
    if any(handled.result["effects"] for _, handled in done):
        service._hint.send()
    return [handled.seconds for _, handled in done] or None
