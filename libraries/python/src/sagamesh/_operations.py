"""Runs an operation: its idempotency key, its record, its transaction and the wait for its outcome."""

import asyncio
import codecs
import json
import logging
import random
import re
import time
from collections.abc import Coroutine, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from contextvars import Context, copy_context
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import partial
from typing import Any
from uuid import UUID, uuid4

from pydantic import TypeAdapter, ValidationError
from pydantic_core import from_json

from ._batch import Member, Scope
from ._batcher import Batcher
from ._build import BUILD
from ._database import InThread, Rollback, call, invoke, run
from ._effects import Tx
from ._encryption import ReplyCipher
from ._errors import Reject, RetryAfter, faults, summary
from ._events import BadKey
from ._failures import CONFLICTS, FailedAfterCommit, Fault, fault_of, reason, sqlstate
from ._found_rows import find_rows, record_rows
from ._handlers import Handler, Operation
from ._http import BODY_BYTES_MAX, Problem, Request, Response, encode_reply
from ._patience import limit
from ._queue import Client, Overloaded, RequestQueue
from ._registry import Registry
from ._reports import log_failure
from ._requests import REQUESTS_MAX, SHARED_BODY_BYTES_MAX, Joined, share
from ._sandbox import OutsideSandbox
from ._secrets import BODY, exact_json
from ._threads import threads
from ._tracing import continued, traceparent
from ._tx import handling, transaction
from ._watch import lock_limit

_WAIT_SECONDS_MAX = 60
_HELD_KEY_SECONDS_MAX = 30
_HELD_KEY_PAUSE_SECONDS = 0.1
# The reruns and the statuses are those of the runtime's operations.
_RUNS_MAX = 3
_PAUSE_SECONDS = 0.02
_UNIQUE_VIOLATION = "23505"
_LOCK_TIMEOUT = "55P03"

# The functions `context` and `user` of a batched request run before it waits for a connection, and may take a thread.
_preparations = RequestQueue(lambda: 64)

log = logging.getLogger("sagamesh")


class OutcomeUnknown(Problem):
    """The one 503 that may follow a commit."""

    def __init__(self) -> None:
        cause = "the connection to the database was lost during the commit, so the request may have been done"
        super().__init__(503, f"{cause}; with an Idempotency-Key it can be repeated safely")

    def document(self) -> dict[str, Any]:
        return super().document() | {"type": "urn:mesh:problem:outcome-unknown"}


@dataclass(frozen=True)
class Host:
    """The conventions of the web framework."""

    in_thread: InThread = threads.run
    in_spare_thread: InThread = threads.run
    """Runs work that may be abandoned, so that its request is answered without it."""
    answered_errors: tuple[type[BaseException], ...] = ()
    """The errors that it has a response for, such as `HTTPException`. They pass after the rollback."""
    can_share: bool = True
    """Whether a request may run in a transaction, and in a thread, that it shares with others."""
    member_scope: Scope | None = None
    """Makes what the framework gives each request, such as Flask's `g`, for each delivery of a batch."""
    client: Client = field(default_factory=Client)


@dataclass(frozen=True)
class Input:
    """The path's parameters and the body's text, as the database gets them."""

    path: Mapping[str, str]
    body: str
    has_secrets: bool = False
    cipher: ReplyCipher | None = None
    """Encrypts its reply, if it has an `Idempotency-Key`."""
    user_id: str | None = None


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
    is_queued: bool = True
    """A replay or a test is no client. It runs alone, and neither the queue nor a lock's limit refuses it."""
    committed: Tx[Any, Any] | None = None
    is_refused: bool = False
    """Whether the queue has refused it."""
    _is_committing: bool = False
    _may_be_done: bool = False
    """Whether a commit got no answer, and no later run has found the key free."""
    _handler_seconds: float = 0
    _input: Input | None = None
    _reply: dict[str, Any] = field(default_factory=dict)
    """The handler's last reply."""

    async def respond(self) -> Response:
        try:
            return await self.execute()
        except Exception as error:
            # The application's own handler for a database's errors cannot know that a commit may have happened.
            if isinstance(error, self.host.answered_errors) and not self._may_be_done:
                raise
            return Response.of_problem(self._problem(error))

    async def execute(self) -> Response:
        with continued(self.request.headers):
            result = await (self._gather() if self._can_share() else self._submit())
            reply = result["reply"]
            # A database that has just restarted turns the claim down, which says nothing about the lost commit.
            if self._may_be_done and reply["status"] == 503 and not result.get("replayed"):
                raise OutcomeUnknown()
            response = Response.of_reply(reply)
            preferred = wait_seconds(self.request.headers.get("prefer", ""))
            seconds = preferred or min(self.operation.wait_seconds, _WAIT_SECONDS_MAX)
            if seconds and "awaiting" in reply and (outcome := await self._wait(reply["awaiting"], seconds)):
                response = outcome.with_header("preference-applied", f"wait={preferred}") if preferred else outcome
            return response.with_header("idempotency-replayed", "true") if result.get("replayed") else response

    async def _run(self, work: Any) -> Any:
        return await run(work, is_async=self.service.database.is_async, in_thread=self.host.in_thread)

    def _slot(self) -> AbstractAsyncContextManager[None]:
        return self.service.database._queue.slot(self._entering_client()) if self.is_queued else nullcontext()

    def _entering_client(self) -> Client:
        """The wait in the server counts only when the request first enters the queue."""
        client = self.host.client
        if client.waited_seconds:
            self.host = replace(self.host, client=replace(client, waited_seconds=0))
        return client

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
        # A type whose fields are all optional needs no body.
        if not self.request.body and not _accepts(body.adapter, text) and _accepts(body.adapter, "{}"):
            text = "{}"
        try:
            return {**arguments, body.name: body.adapter.validate_json(text)}, text
        except ValidationError as error:
            raise Problem.invalid({name or "body": fault for name, fault in faults(error)}) from None

    def _can_share(self) -> bool:
        is_small = len(self.request.body) <= SHARED_BODY_BYTES_MAX
        may_share = (self.operation.batch or 1) > 1 and not self.operation.alone.why
        return may_share and self.host.can_share and self.is_queued and is_small

    async def _gather(self) -> Any:
        """Settles the request in a batch if others wait too, and otherwise alone."""
        arguments, body = self._arguments()
        if self.operation.context or self.operation.user:
            async with _preparations.slot(self.host.client):
                given, variables = await self._run(self._prepare(body))
        else:
            given, variables = await self._prepare(body)
        joined = Joined(variables.run(self._claim, given), Member(partial(self._work, arguments, given), variables))
        with _batcher(self.service, self.operation).joined(joined, self._entering_client()) as waiting:
            await waiting.turn
            if waiting.lone_run:
                result = await _to_its_end(self._settle((arguments, body)), variables)
                waiting.handler_seconds = [self._handler_seconds] if self.committed else None
                return result
        if joined.reply is not None:
            return {"reply": self._reply}
        if joined.error:
            raise joined.error
        if joined.may_be_done and "idempotency-key" not in self.request.headers:
            raise OutcomeUnknown()
        self._may_be_done = joined.may_be_done
        return await (self._submit_when_key_is_free(variables) if joined.was_abandoned else self._submit(variables))

    async def _submit(self, variables: Context | None = None) -> Any:
        """Waits in the queue, and then runs the request alone."""
        async with self._slot():
            return await _to_its_end(self._settle(), variables)

    async def _submit_when_key_is_free(self, variables: Context) -> Any:
        """The claim answers 409 while the request's abandoned batch holds its key, which the client must not see."""
        deadline = time.monotonic() + limit(_HELD_KEY_SECONDS_MAX)
        while True:
            result = await self._submit(variables)
            is_held = result["reply"]["status"] == 409 and not (self.committed or result.get("replayed"))
            if not is_held or time.monotonic() > deadline:
                return result
            await asyncio.sleep(_HELD_KEY_PAUSE_SECONDS)

    async def _settle(self, unused: tuple[dict[str, Any], str] | None = None) -> Any:
        """Runs the request alone. Each run gets new arguments, or `unused` ones, since the handler may change them."""
        for _ in range(_RUNS_MAX - 1):
            try:
                return await self._run(self._commit(*(unused or self._arguments())))
            except Exception as error:
                if not self._runs_again(error):
                    raise
            unused = None
            await asyncio.sleep(random.uniform(_PAUSE_SECONDS / 2, _PAUSE_SECONDS))
        return await self._run(self._commit(*self._arguments()))

    def _runs_again(self, error: Exception) -> bool:
        if fault_of(error) is Fault.OUTAGE:
            # The commit may have happened, and the key shows whether it has.
            return self._is_committing and "idempotency-key" in self.request.headers
        # A handler that has caught the error has chosen its answer. A framework may also answer the error itself.
        is_of_database = hasattr(error, "sqlstate") or hasattr(error, "orig")
        is_chosen = isinstance(error, (Problem, Reject, RetryAfter, *self.host.answered_errors)) and not is_of_database
        return not is_chosen and sqlstate(error) in (_UNIQUE_VIOLATION, *CONFLICTS)

    async def _prepare(self, body: str) -> tuple[Input, Context]:
        """Also returns the context variables, which the operation's functions `context` and `user` may have set."""
        if self.context is None and self.operation.context:
            self.context = await invoke(self.operation.context, self.request)
        if self._input is None:
            self._input = await self._redact(body)
        return self._input, copy_context()

    async def _redact(self, body: str) -> Input:
        operation = self.operation
        request = self.request
        record = {"mesh.path": dict(self.path), BODY: json.loads(body, parse_float=Decimal)}
        secrets = operation.secrets.redact(record)
        stored = Input(record["mesh.path"], exact_json(record[BODY]) if secrets else body, bool(secrets))
        if (key := request.headers.get("idempotency-key")) is None:
            return stored
        user = await invoke(operation.user, request) if operation.user else None
        if isinstance(user, bool) or not isinstance(user, str | int | UUID | None):
            raise TypeError(f"`user` of {operation.name} has returned a {type(user).__name__}: return its id")
        cipher = ReplyCipher(operation.name, key, request.query, secrets)
        return replace(stored, cipher=cipher, user_id=None if user is None else str(user))

    def _claim(self, given: Input, *, is_recorded: bool = True) -> str:
        operation = self.operation
        fields = {
            "operation": operation.name,
            "route": operation.route,
            "path": dict(given.path),
            "context": dict(self.context or {}),
            "traceparent": traceparent() or self.request.headers.get("traceparent"),
            "idempotency_key": self.request.headers.get("idempotency-key"),
            "user_id": given.user_id,
            "recorded": operation.recorded and is_recorded,
            "rerun": self.rerun,
            **BUILD,
        }
        # The body goes as the client wrote it, so that a decimal keeps its digits.
        return dumps_with_raw(fields, "body", given.body)

    async def _commit(self, arguments: dict[str, Any], body: str) -> Any:
        database = self.service.database
        self._is_committing = False
        given, _ = await self._prepare(body)
        request = self._claim(given)
        try:
            async with transaction(database) as db:
                claim = await self._claim_with_lock_limit(db, request)
                if claim.get("unscoped") and given.has_secrets:
                    # An older build has stored the key, with a fingerprint of the secrets too.
                    request = self._claim(Input(self.path, body, user_id=given.user_id), is_recorded=False)
                    claim = await call(database, db, "claim_request", request)
                if given.cipher and "encrypted" in claim and (first := given.cipher.decrypt(claim["encrypted"])):
                    raise Rollback({"reply": first, "replayed": True})
                if "reply" in claim:
                    raise Rollback(claim)
                self._may_be_done = False
                began = time.perf_counter()
                tx, reply = await self._handle(arguments, given, db, UUID(claim["seed"]), is_alone=True)
                self._handler_seconds = time.perf_counter() - began
                await call(database, db, "apply", json.dumps({"effects": [tx._end()], "reply": reply}))
                self._is_committing = True
        except Rollback as rollback:
            return rollback.result
        except Exception as error:
            self._may_be_done |= self._is_committing and fault_of(error) is Fault.OUTAGE
            if sqlstate(error) == _LOCK_TIMEOUT:
                self.operation.lock_waits.timed_out(time.monotonic())
            raise
        self.committed = tx
        if tx._effects:
            self.service._hint.send()
        return {"reply": self._reply}

    async def _claim_with_lock_limit(self, db: Any, request: str) -> Any:
        """A named publisher in the handler claims too, and must not reset a limit that the handler has raised."""
        token = lock_limit.set(self.operation.lock_waits.limit_ms(time.monotonic()) if self.is_queued else None)
        try:
            return await call(self.service.database, db, "claim_request", request)
        finally:
            lock_limit.reset(token)

    async def _work(self, arguments: dict[str, Any], given: Input, db: Any, seed: UUID, _: None) -> dict[str, Any]:
        tx, reply = await self._handle(arguments, given, db, seed, is_alone=False)
        return {"effects": tx._end(), "reply": reply} | ({} if tx._flow is None else {"flow": tx._flow})

    async def _handle(
        self, arguments: dict[str, Any], given: Input, db: Any, seed: UUID, *, is_alone: bool
    ) -> tuple[Tx[Any, Any], Mapping[str, Any]]:
        """Runs the handler, and returns the reply to store."""
        database = self.service.database
        operation = self.operation
        found = None
        if operation.recorded:
            found = await find_rows(self.service, db, lambda: f"[{json.dumps(dict(given.path))},{given.body}]")
        async with handling(database, db, operation, seed, context=self.context, continues_flow=is_alone) as tx:
            self._reply = encode_reply(await invoke(operation.function, tx, **arguments))
        if found:
            await record_rows(self.service, db, seed, found, tx._end())
        return tx, {"status": self._reply["status"], "encrypted": given.cipher and given.cipher.encrypt(self._reply)}

    async def _wait(self, key: str, seconds: float) -> Response | None:
        deadline = time.monotonic() + seconds
        interval = 0.02
        reads = self.operation.outcome_reads
        while self.operation.outcome and not self.service._is_draining:
            if reads.acquire(blocking=False):
                try:
                    # The request has committed, so a refusal only skips this read.
                    with suppress(Overloaded):
                        async with self._slot():
                            if outcome := await self._run(self._outcome(self.operation.outcome, key)):
                                return Response.of_reply(outcome)
                except Exception as error:
                    if isinstance(error, Problem) and error.status < 500:
                        return Response.of_problem(error)
                    self._log(f"the outcome of {self.operation.name}", error)
                    break
                finally:
                    reads.release()
                interval = min(interval * 1.25, 0.25)
            if (left := deadline - time.monotonic()) <= 0:
                break
            await asyncio.sleep(min(interval, left))
        return None

    async def _outcome(self, function: Any, key: str) -> Any:
        database = self.service.database
        handler = Handler(self.operation.name, (), function, join_pool=self.operation.join_pool)
        try:
            async with transaction(database) as db, handling(database, db, handler, uuid4(), None, self.context) as tx:
                outcome = await invoke(function, tx, key)
                raise Rollback(None if outcome is None else encode_reply(outcome))
        except Rollback as rollback:
            return rollback.result

    def _problem(self, error: Exception) -> Problem:
        if isinstance(error, Problem):
            return error
        if isinstance(error, Overloaded):
            self.is_refused = True
            return OutcomeUnknown() if self._may_be_done else Problem(503, "the service has more work than it can do")
        if isinstance(error, BadKey):
            return Problem(422, str(error))
        if self._may_be_done:
            log.warning("%s: the outcome of a commit is unknown: %s", self.operation.name, reason(error))
            return OutcomeUnknown()
        if fault_of(error) is Fault.BUSY_POOL:
            log.warning("%s: the pool is full: %s", self.operation.name, reason(error))
            return Problem(503, "no connection to the database has become free in time")
        if fault_of(error) is Fault.OUTAGE:
            log.warning("%s: the database is unavailable: %s", self.operation.name, reason(error))
            return Problem(503, "the database does not answer")
        if isinstance(error, RetryAfter | OutsideSandbox):
            return Problem(503, str(error))
        code = sqlstate(error)
        if code == "57014":
            return Problem(503, "the database took too long")
        if code == _LOCK_TIMEOUT:
            return Problem(503, "the request waited too long for a lock")
        if code in CONFLICTS:
            return Problem(503, "too many requests change the same resource at once")
        if code == _UNIQUE_VIOLATION:
            return Problem.conflict("something with this identity exists already")
        if code == "22023" and "is held after a rollback" in reason(error):
            return Problem.conflict("this is held after a rollback of the database, until an operator has settled it")
        self._log(self.operation.name, error)
        if isinstance(error, FailedAfterCommit):
            return Problem(500, "the request is done, but the service has failed after its commit")
        return Problem(500, "the request failed inside the service")

    def _log(self, name: str, error: Exception) -> None:
        try:
            body = json.loads(self.request.body)
        except ValueError:
            body = None
        log_failure(name, error, [dict(self.path), body], self.request.headers)


async def _to_its_end(work: Coroutine[Any, Any, Any], variables: Context | None) -> Any:
    """A request that has begun finishes and keeps its slot, although Django cancels it when its client leaves."""
    task = asyncio.create_task(work, context=variables)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])
        # Its error is logged as usual.
        task.result()
        raise


def _batcher(service: Registry[Any], operation: Operation) -> Batcher[Joined]:
    batchers = service._batchers.setdefault(asyncio.get_running_loop(), {})
    if operation.name not in batchers:
        most = min(operation.batch or 1, REQUESTS_MAX)
        batchers[operation.name] = Batcher(service.database._queue, most, partial(share, service, operation))
    return batchers[operation.name]


def _accepts(adapter: TypeAdapter[Any], text: str) -> bool:
    try:
        adapter.validate_json(text)
    except ValidationError:
        return False
    return True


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


def dumps_with_raw(fields: Mapping[str, Any], name: str, raw: str) -> str:
    """A JSON object of `fields` and one more member, whose value is the JSON text `raw`. That text must be valid."""
    return f"{json.dumps({**fields, name: None}).removesuffix('null}')}{raw}}}"


def wait_seconds(prefer: str) -> int:
    """The seconds of `Prefer: wait=N`, or 0. As RFC 7240 requires, only the first counts, and a bad one is ignored."""
    for preference in re.findall(r'(?:[^,"]|"(?:[^"\\]|\\.)*"?)+', prefer):
        name, _, value = preference.partition(";")[0].partition("=")
        if name.strip().lower() == "wait":
            digits = value.strip().strip('"')
            return int(min(float(digits), _WAIT_SECONDS_MAX)) if re.fullmatch(r"[0-9]+", digits) else 0
    return 0
