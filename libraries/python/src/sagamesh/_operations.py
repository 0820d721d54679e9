"""Runs an operation: its idempotency key, its record, its transaction and the wait for its outcome."""

import asyncio
import codecs
import json
import logging
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from uuid import UUID, uuid4

from pydantic import ValidationError
from pydantic_core import from_json

from ._database import InThread, Rollback, call, in_worker, invoke, is_outage, reason, run, sqlstate
from ._effects import Emitter, Tx
from ._errors import RetryAfter, faults, summary
from ._events import BadKey
from ._handlers import Operation
from ._http import Problem, Request, Response, encode_reply
from ._registry import Registry
from ._tracing import continued, traceparent
from ._tx import handling

BODY_BYTES_MAX = 256 * 1024
_WAIT_SECONDS_MAX = 60
_ATTEMPTS_MAX = 3
_LOST_RACES = ("40001", "40P01")

log = logging.getLogger("sagamesh")


@dataclass(frozen=True)
class Host:
    """The conventions of the web framework."""

    in_thread: InThread = in_worker
    answered_errors: tuple[type[BaseException], ...] = ()
    """The errors that it has a response for, such as `HTTPException`. They pass after the rollback."""


@dataclass
class Invocation:
    """One request to an operation, from a client or from a replay."""

    service: Registry[Any]
    operation: Operation
    path: Mapping[str, str]
    request: Request
    host: Host
    context: Mapping[str, str] | None = None
    rerun: str | None = None
    committed: Tx[Any, Any] | None = None

    async def respond(self) -> Response:
        try:
            return await self.execute()
        except self.host.answered_errors:
            raise
        except Exception as error:
            return Response.of_problem(self._problem(error))

    async def execute(self) -> Response:
        with continued(self.request.headers):
            arguments, body = self._arguments()
            result = await self._run(self._commit_with_retries(arguments, body))
            reply = result["reply"]
            response = Response.of_reply(reply)
            seconds = wait_seconds(self.request.headers.get("prefer", ""))
            if seconds and "awaiting" in reply and (outcome := await self._wait(reply["awaiting"], seconds)):
                response = Response.of_reply(outcome).with_header("preference-applied", f"wait={seconds}")
            return response.with_header("idempotency-replayed", "true") if result.get("replayed") else response

    async def _run(self, work: Any) -> Any:
        return await run(work, is_async=self.service.database.is_async, in_thread=self.host.in_thread)

    def _arguments(self) -> tuple[dict[str, Any], str]:
        """The handler's arguments, and the body's text."""
        arguments = {}
        for parameter in self.operation.path_parameters:
            try:
                arguments[parameter.name] = parameter.adapter.validate_strings(self.path.get(parameter.name))
            except ValidationError as error:
                raise Problem(400, f"{parameter.name}: {summary(error)}", {parameter.name: summary(error)}) from None
        if (body := self.operation.body) is None:
            return arguments, "null"
        text = _json_text(self.request)
        try:
            return {**arguments, body.name: body.adapter.validate_json(text)}, text
        except ValidationError as error:
            raise Problem.invalid({name or "body": fault for name, fault in faults(error)}) from None

    async def _commit_with_retries(self, arguments: dict[str, Any], body: str) -> Any:
        if self.context is None and self.operation.context:
            self.context = await invoke(self.operation.context, self.request)
        for _ in range(_ATTEMPTS_MAX - 1):
            try:
                return await self._commit(arguments, body)
            except Exception as error:
                if sqlstate(error) not in _LOST_RACES:
                    raise
            # The handler may have changed its arguments.
            arguments, _body = self._arguments()
        return await self._commit(arguments, body)

    async def _commit(self, arguments: dict[str, Any], body: str) -> Any:
        database, operation = self.service.database, self.operation
        fields = {
            "operation": operation.name,
            "route": operation.route,
            "path": dict(self.path),
            "context": dict(self.context or {}),
            "traceparent": traceparent() or self.request.headers.get("traceparent"),
            "idempotency_key": self.request.headers.get("idempotency-key"),
            "recorded": operation.recorded,
            "rerun": self.rerun,
        }
        # The body goes as the client wrote it, so that a decimal keeps its digits.
        request = f'{json.dumps(fields)[:-1]}, "body": {body}}}'
        try:
            async with database.transaction() as db:
                claim = await call(database, db, "claim_request", request)
                if "reply" in claim:
                    raise Rollback(claim)
                async with handling(database, db, operation, UUID(claim["seed"]), context=self.context) as tx:
                    reply = encode_reply(await invoke(operation.function, tx, **arguments))
                await call(database, db, "apply", json.dumps({"effects": [tx._end()], "reply": reply}))
        except Rollback as rollback:
            return rollback.result
        self.committed = tx
        return {"reply": reply}

    async def _wait(self, key: str, seconds: int) -> Any:
        deadline, interval, reads = time.monotonic() + seconds, 0.02, self.operation.outcome_reads
        while self.operation.outcome and not self.service._is_draining:
            if reads.acquire(blocking=False):
                try:
                    if outcome := await self._run(self._outcome(self.operation.outcome, key)):
                        return outcome
                except Exception:
                    log.exception("the outcome of %s failed", self.operation.name)
                    break
                finally:
                    reads.release()
                interval = min(interval * 1.25, 0.25)
            if (left := deadline - time.monotonic()) <= 0:
                break
            await asyncio.sleep(min(interval, left))
        return None

    async def _outcome(self, function: Any, key: str) -> Any:
        try:
            async with self.service.database.transaction() as db:
                tx: Tx[Any] = Tx(db, Emitter(self.operation.name, ()), uuid4(), context=self.context)
                outcome = await invoke(function, tx, key)
                raise Rollback(None if outcome is None else encode_reply(outcome))
        except Rollback as rollback:
            return rollback.result

    def _problem(self, error: Exception) -> Problem:
        if isinstance(error, Problem):
            return error
        if isinstance(error, BadKey):
            return Problem(422, str(error))
        if isinstance(error, RetryAfter):
            return Problem(503, str(error))
        if is_outage(error):
            log.warning("%s: the database is unavailable: %s", self.operation.name, reason(error))
            return Problem(503, "the database does not answer")
        if sqlstate(error) in _LOST_RACES:
            return Problem(503, "too many requests change the same resource at once")
        if sqlstate(error) == "23505":
            return Problem.conflict("something with this identity exists already")
        log.error("%s failed", self.operation.name, exc_info=error)
        return Problem(500, "the request failed inside the service")


def _json_text(request: Request) -> str:
    if len(request.body) > BODY_BYTES_MAX:
        raise Problem(413, f"the body has more than {BODY_BYTES_MAX} bytes")
    if not request.body:
        return "null"
    media_type = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    is_compressed = request.headers.get("content-encoding", "identity") != "identity"
    if is_compressed or not re.fullmatch(r"application/(.+\+)?json", media_type):
        raise Problem(415, "the body must be application/json, and not compressed")
    body = request.body.removeprefix(codecs.BOM_UTF8)
    try:
        from_json(body, allow_inf_nan=False)
        return body.decode()
    except ValueError as error:
        raise Problem.bad_request(f"the body is no JSON: {error}") from None


def wait_seconds(prefer: str) -> int:
    """The seconds of `Prefer: wait=N`, or 0. As RFC 7240 requires, only the first counts, and a bad one is ignored."""
    for preference in re.findall(r'(?:[^,"]|"(?:[^"\\]|\\.)*"?)+', prefer):
        name, _, value = preference.partition(";")[0].partition("=")
        if name.strip().lower() == "wait":
            digits = value.strip().strip('"')
            return int(min(float(digits), _WAIT_SECONDS_MAX)) if re.fullmatch(r"[0-9]+", digits) else 0
    return 0
