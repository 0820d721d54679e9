"""A service, and the decorators that declare its handlers."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from types import ModuleType
from typing import Any, Concatenate, ParamSpec, TypeVar, Unpack
from uuid import UUID

from . import _command, _greenlets, _main_module
from ._annotations import dashed
from ._database import Database, Db, call, drive, run
from ._durations import required_duration
from ._effects import Call, Effects, Emitter, GaveUp, Tx
from ._errors import DeclarationError
from ._events import Event
from ._flows import Step, describe_flow
from ._handlers import (
    Cron,
    Operation,
    Options,
    Redo,
    Subscriber,
    consumed,
    events_in,
    events_of_give_up,
    record_of,
    route_of,
    signature,
)
from ._http import Request
from ._incoming import recorded_publishers
from ._publisher import Publisher
from ._registry import Registry
from ._saga import S, steps_of
from ._secrets import Secrets
from ._state import load
from ._tx import handlers_db, transaction

E = TypeVar("E", bound=Event)
P = TypeVar("P", bound=Event)
Result = TypeVar("Result")
Done = TypeVar("Done", bound=Awaitable[None] | None)
Rest = ParamSpec("Rest")


class Service(Registry[Db]):
    """A service: its subscribers, outside calls, operations, sagas, cron schedules and flows.

    A service has one adapter, so its handlers with a `tx` are all `def` or all `async def`. Each blocking handler gets
    a thread, which under Django is the request's thread. Handlers run at the isolation level of their connection, which
    the database, the role, your pool or engine, or Django's `OPTIONS` may set. A serialization failure or a deadlock
    uses no attempt.

    Requests to operations hold at most seven eighths of the pool, so that deliveries keep a connection. The others wait
    in a queue for up to two seconds, and then get 503. A request whose client has left does not begin. If the pool has
    no limit, or the adapter is your own, the queue assumes the size of the default pool.

    Inside a handler, the adapter's pool or engine refuses to connect. Pass `tx.db` to your other code, or give the
    handler `join_pool=True`, or use `outside_transaction()` for a second connection, whose commits are its own.

    The library keeps one connection beside the pool, and probes the database on it every second. That tells the sidecar
    whether your program can work, also with a pool of your own:

    - If the database is down, read-only or out of space, or the handler's connection breaks, the library answers 503
      and the delivery uses no attempt.
    - If connections fall silent, the library cuts the pool's old connections after about nine seconds, also those that
      your other code holds. It ends their sessions, unless they belong to a pooler.
    - A begin on an idle connection that was closed, or that is silent for two seconds, is repeated on a new one.
    - A delivery's statement that waits for a lock, or in a pooler's queue, may wait until the handler's `timeout`.
    - The wait for a connection is no part of that `timeout`. After five seconds of it the delivery is postponed, and
      uses no attempt.

    Where you have not set them, a pool's connections get a `connect_timeout` of five seconds and TCP keepalives.
    """

    def __init__(
        self,
        name: str,
        database: Database[Db],
        *,
        events: ModuleType | None = None,
        schema: str | Path | None = None,
        batch: int | None = None,
    ) -> None:
        """Declares the service.

        Args:
            name: Its name in `mesh.toml`.
            database: The adapter, such as `Psycopg()`. It connects when it is first used.
            events: A module whose events of this service are declared, also those that nothing publishes yet.
            schema: A file of SQL that is safe to repeat, which `main` runs for the argument `migrate`.
            batch: The default of `batch` for its subscribers and saga steps, from 1 to 256, and 256 without it. With 1,
                each delivery has its own transaction. An operation shares only if it sets `batch` itself.
        """
        _greenlets.refuse_worker(name)
        super().__init__(name, database, events, batch)
        self._schema = Path(schema) if schema else None
        _main_module.register_under_its_name()

    def subscriber(
        self,
        name: str | None = None,
        *,
        batch: int | None = None,
        join_pool: bool = False,
        read_model: str | None = None,
        reset: Callable[[Tx[Db]], Awaitable[None] | None] | None = None,
        **options: Unpack[Options],
    ) -> Callable[[Callable[[Tx[Db, P], E], Done]], Callable[[Tx[Db, P], E], Done]]:
        """Declares a function `(tx: Tx[...], event: SomeEvent)`, whose transaction commits once for each event.

        - If the function raises `Reject`, or makes an invalid or undeclared event, the event becomes a dead letter.
        - If it raises `RetryAfter`, or loses its database, the event comes again without using an attempt.
        - If it raises anything else, the delivery is retried with back-off. That includes the error of a wrong
          statement, or of another database.

        With OpenTelemetry's API installed, the function runs in the trace of its event.

        Args:
            name: Its stored name. The default is the function's, with dashes; pass that before you rename it.
            batch: Lets up to this many deliveries share a transaction, at most 256. The default is the service's, and 1
                opts out. The function is still called for each event. A call that fails before its first statement
                leaves the batch, and the others commit. If one fails later, waits 100 ms for a lock or takes a second,
                the batch is rolled back and each event comes alone, which uses no attempt. A subscriber runs
                alone for good if a statement or the schema is not plain, or if its transaction has hooks. The log and
                `meshctl subscribers list` then say why. "Share transactions under load" in docs/guides/tuning.md has
                the rule, and what still differs, such as `now()`.
            join_pool: Lets the adapter's pool or engine join `tx`, for code that cannot take `tx.db`. Each of its
                transactions becomes a savepoint, and the subscriber is never batched. It also applies to `reset`.
            read_model: The name under which it is rebuilt together with other subscribers.
            reset: A function of `tx` that deletes the subscriber's rows, for a rebuild.
            options: The settings in `Options`, such as `attempts=3` or `timeout=timedelta(seconds=5)`.
        """
        _check_parentheses(name, "subscriber")

        def declare(function: Callable[[Tx[Db, P], E], Done]) -> Callable[[Tx[Db, P], E], Done]:
            self._check_style(function, reset)
            publishes, others = signature(function, Tx)
            common = (name or dashed(function.__name__), publishes, function, _one_event(function, others), options)
            self._register(Subscriber(*common, batch=batch, join_pool=join_pool, read_model=read_model, reset=reset))
            return function

        return declare

    def call(
        self,
        name: str | None = None,
        *,
        record: Callable[[Any, Any, Any], Awaitable[None] | None] | None = None,
        give_up: Callable[[Any, Any, GaveUp], Awaitable[None] | None] | None = None,
        give_up_after: timedelta | str | None = None,
        join_pool: bool = False,
        **options: Unpack[Options],
    ) -> Callable[[Callable[[Call[P], E], Result]], Callable[[Call[P], E], Result]]:
        """Declares an outside call `(call: Call[...], event: SomeEvent)`. It may repeat; its events commit once.

        A call has no transaction, so it can be `def` or `async def` with any adapter. An async call is cancelled at its
        `timeout`, and when the sidecar hangs up. A blocking one runs on, so pass `call.seconds_left()` to its client.

        Args:
            name: Its stored name. The default is the function's, with dashes.
            record: A function `(tx: Tx[...], event: SomeEvent, result: SomeType)`. The call then returns its result
                and publishes nothing, and this function writes and publishes in a transaction, once. The sidecar
                keeps the result, so a retry of this function does not repeat the call.
            give_up: A function `(tx: Tx[...], event: SomeEvent, gave_up: GaveUp)`. It runs in a transaction, once, when
                the last attempt has failed or the call has raised `Reject`. The event then becomes no dead letter, and
                the call is never made again. If this function fails, it gets at least ten more attempts.
            give_up_after: Gives up this long after the first attempt, even if attempts are left. It is at most a day.
                An attempt that is running then may finish.
            join_pool: Lets the adapter's pool or engine join the `tx` of `record` and `give_up`, as for a subscriber.
            options: The settings in `Options`, such as `attempts=70` or `rate_limit="50/s"`.
        """
        _check_parentheses(name, "call")

        def declare(function: Callable[[Call[P], E], Result]) -> Callable[[Call[P], E], Result]:
            self._check_style(record)
            self._check_style(give_up)
            publishes, others = signature(function, Call)
            event = _one_event(function, others)
            recorded = None
            if record and publishes:
                raise DeclarationError(f"{function.__qualname__}: write a bare `Call`, and publish in its `record`")
            if record:
                publishes, recorded = record_of(record, event)
            if give_up:
                publishes += events_of_give_up(give_up, event)
            elif give_up_after is not None:
                raise DeclarationError(f"{function.__qualname__}: `give_up_after` needs a function `give_up`")
            if join_pool and not (record or give_up):
                raise DeclarationError(f"{function.__qualname__}: `join_pool` needs a function `record` or `give_up`")
            common = (name or dashed(function.__name__), publishes, function, event, options)
            subscriber = Subscriber(
                *common,
                is_call=True,
                record=recorded,
                give_up=give_up,
                give_up_after=give_up_after,
                join_pool=join_pool,
            )
            self._register(subscriber)
            return function

        return declare

    def operation(
        self,
        route: str,
        *,
        name: str | None = None,
        context: Callable[[Request], Mapping[str, str]] | None = None,
        user: Callable[[Request], object] | None = None,
        outcome: Callable[[Tx[Db], str], Any] | None = None,
        wait: timedelta | str = "0s",
        only_publishes: bool = False,
        recorded: bool = True,
        personal: Sequence[str] = (),
        secret: Sequence[str] = (),
        batch: int | None = None,
        join_pool: bool = False,
    ) -> Callable[[Callable[Concatenate[Tx[Db, P], Rest], Result]], Callable[Concatenate[Tx[Db, P], Rest], Result]]:
        """Declares an endpoint whose writes, events and reply commit once for each `Idempotency-Key`.

        After `tx`, the function takes the route's parameters by their names, and the body under any other. It returns a
        `Reply`, or a value for 200, or `None` for 204.

        Raise a `Problem` to refuse the request. Your framework's own errors, such as `HTTPException` and `Http404`,
        roll back and get their usual response. The body is JSON of at most 256 KiB, and a reply cannot hold `nan` or
        `inf`.

        After a unique violation, a deadlock or a serialization failure, the function runs again, up to three times in
        all. The client then gets 409 for a unique violation, and otherwise 503. The function may be idle in its
        transaction for 30 seconds, unless the database sets `idle_in_transaction_session_timeout`.

        A statement waits two seconds for a lock, and then the client gets 503. After that, the operation's requests
        wait only 100 ms, until none has timed out for two seconds. To wait longer, run `set local lock_timeout` in the
        function. An adapter of your own sets no such limit.

        An operation gets no query parameters and no injected dependencies, because a replay would lack them. Write a
        route that only reads in your web framework.

        Args:
            route: Such as `"POST /trips/{trip_id}/cancel"`.
            name: Its stored name. The default is the function's, with dashes.
            context: Takes the flow's context, such as its tenant, from the request. Read `request.header("x-tenant")`,
                or `request.native` for what your authentication has left there.
            user: Names the request's caller, such as its tenant and user together, or returns `None`. Callers with
                different names never share a key. A caller without a name gets the reply to a repeated request only if
                its key is a random UUID.
            outcome: A function `(tx, key)` for a client that sends `Prefer: wait=N`, and waits for at most 60 seconds.
                It returns the reply, or `None` until there is one. Name the key with `Reply.awaiting`. For a flow that
                has failed, return a reply with any status, or raise a `Problem` with a status below 500.
                It is called for each waiting request every 20 to 250 ms, two at a time, in a transaction that is rolled
                back. No connection is held in between.
            wait: How long a request without that header waits for its outcome, such as `"10s"`.
            only_publishes: It writes no row and schedules nothing, so recovery can redo it from its events.
            recorded: Whether its requests are stored for captures. Their secrets are left out.
            personal: The fields that get pseudonyms in a capture, besides those of the type `Personal`. List a field
                of the request here to store it although it is named like a secret.
            secret: The fields and the path's parameters that are never stored, besides those of a type such as
                `SecretStr`, and those that are named like a password or a token.
            batch: Lets up to this many requests share a transaction, as a subscriber's deliveries do, but at most 128.
                Without it each has its own, whatever the service's `batch`. Only requests that arrive during another's
                transaction wait. If one fails after it has sent a statement, each request runs again alone, so do not
                set it if the function acts outside the database. A request with a body above 16 KiB always runs alone,
                and so does each under Django's URLs, where it has its own thread and connection.
            join_pool: Lets the adapter's pool or engine join `tx`, as for a subscriber. It also applies to `outcome`,
                and to the operation's `redo`.
        """

        def declare(
            function: Callable[Concatenate[Tx[Db, P], Rest], Result],
        ) -> Callable[Concatenate[Tx[Db, P], Rest], Result]:
            self._check_style(function, outcome)
            publishes, others = signature(function, Tx)
            common = (name or dashed(function.__name__), publishes, function, *route_of(function, route, others))
            seconds = required_duration(wait, f"`wait` of {route}", DeclarationError).total_seconds()
            options = (context, outcome, only_publishes, recorded, seconds, user, Secrets(personal, secret))
            self._register(Operation(*common, *options, batch=batch, join_pool=join_pool))
            return function

        return declare

    def redo(
        self, of: Callable[..., Any] | Publisher[Db, Any], *, join_pool: bool = False
    ) -> Callable[[Callable[[Tx[Db, P], E], Result]], Callable[[Tx[Db, P], E], Result]]:
        """Declares how to repeat a request of an operation or a named publisher, if a failover loses it.

        The function `(tx: Tx[...], event: SomeEvent)` gets the request's first event. Call the request's own code, and
        return its reply. The transaction commits only if it publishes what the stream holds.

        In your rows, write `coalesce(mesh.original_time(), now())` in place of `now()`, so that they keep the time of
        the lost transaction. With `join_pool`, the adapter's pool or engine joins `tx`, as for a subscriber.
        """
        operation = next((it for it in self._operations() if it.function is of), None)
        emitter = of._emitter if isinstance(of, Publisher) else operation
        if emitter is None or self._emitters.get(emitter.name) is not emitter:
            raise DeclarationError(f"write `@service.redo(...)` with an operation or a named publisher of {self.name}")

        def declare(function: Callable[[Tx[Db, P], E], Result]) -> Callable[[Tx[Db, P], E], Result]:
            self._check_style(function)
            for event in consumed(function, signature(function, Tx)[1]):
                if event not in emitter.publishes:
                    raise DeclarationError(f"{function.__qualname__}: {emitter.name} does not publish {event.__name__}")
                if any((it.name, it.event) == (emitter.name, event) for it in self._redos):
                    raise DeclarationError(f"{emitter.name} has two redos from {event.__name__}: keep one")
                joins = join_pool or bool(operation and operation.join_pool)
                self._redos.append(Redo(emitter.name, emitter.publishes, function, event, operation, join_pool=joins))
            return function

        return declare

    def cron(
        self, schedule: str, *, time_zone: str = "UTC", latest_only: bool = False, name: str | None = None
    ) -> Callable[[Callable[[Effects[P], datetime], Done]], Callable[[Effects[P], datetime], Done]]:
        """Declares a function `(effects: Effects[...], due: datetime)`, whose events are published once a run.

        `schedule` is a cron pattern, such as `"0 18 * * MON-FRI"`, in the IANA zone `time_zone`. `due` is in UTC. A run
        can only publish. It has no transaction, so it can be `def` or `async def` with any adapter. The stored `name`
        defaults to the function's, with dashes.

        Runs that were missed are made up in order, up to the latest 1,000. With `latest_only`, only the latest is.
        """

        def declare(function: Callable[[Effects[P], datetime], Done]) -> Callable[[Effects[P], datetime], Done]:
            publishes, others = signature(function, Effects)
            if len(others) != 1:
                raise DeclarationError(f"{function.__qualname__}: give it one more parameter, `due: datetime`")
            stored_name = name or dashed(function.__name__)
            self._register(Cron(stored_name, publishes, function, schedule, time_zone, latest_only))
            return function

        return declare

    def saga(self, saga: type[S]) -> type[S]:
        """Adds a saga; write `@service.saga` above its class."""
        for step in steps_of(saga):
            self._check_style(step.function if step.has_transaction else None)
            self._register(step)
        return saga

    def publisher(
        self,
        name: str,
        *events: type[P],
        route: str | None = None,
        recorded: bool = False,
        personal: Sequence[str] = (),
        secret: Sequence[str] = (),
    ) -> Publisher[Db, P]:
        """Declares a name under which existing code publishes `events` in its own transactions.

        A request is recorded with the first `within` block of a recorded publisher that publishes in it. In a replay,
        the events of its other blocks come from the capture. If the event's key is a number that the client did not
        send, the sandbox first advances its sequences, so that a new row gets that serial id again. The library accepts
        such a rerun only in a sandbox, and only straight from loopback.

        `personal` and `secret` name fields of the body and the query, and parameters of the path. A secret is stored as
        `redacted`.

        Args:
            route: The route in which it publishes, such as `"POST /webhook"`. Tools name it when a flow waits for it.
            recorded: Stores the request in which it publishes, for captures. The application needs the middleware.
            personal: The fields of the request that get pseudonyms, besides those that an event marks as personal.
            secret: The fields whose values are never stored, besides those that are named like a password or a token.
        """
        emitter = Emitter(name, tuple(it for event in events for it in events_in(self.publisher, event)))
        self._register(emitter)
        if route:
            self._routes[name] = route
        if recorded:
            self._recordings[name] = Secrets(personal, secret)
            recorded_publishers[name] = self.database
        return Publisher(self, emitter, self._recordings.get(name))

    def capture(
        self, table: str, *, keys: Mapping[str, str] | None = None, personal: Sequence[str] = (), as_found: bool = False
    ) -> None:
        """Adds rows of `table` to the captures of flows, for handlers that read rows which the flow did not create.

        Args:
            keys: Each column with the field of the flow's events or requests that selects by it. Without one, all rows.
            personal: The columns that get pseudonyms, besides those that are named like a personal field of an event.
            as_found: Records the rows as each delivery and each recorded request finds them, which costs each handler
                two more statements. The fields of `keys` have to be in the handler's own event or request, or in the
                rows of an earlier table with `as_found`. Other rows are those of the time of the capture.
        """
        described = {"name": table, "keys": dict(keys or {}), "personal": personal}
        self._tables.append({**described, "as_found": True} if as_found else described)

    def flow(
        self,
        name: str,
        *,
        entry: type[Event],
        ends: Sequence[type[Event]],
        within: timedelta | str | None = None,
        steps: Sequence[Step] = (),
    ) -> None:
        """Gives a flow a name and deadlines. `meshctl flows` and the observer follow it without this too.

        Args:
            within: The flow is stuck if it has not ended this long after its entry event.
            steps: Finer deadlines.
        """
        self._flows.append(describe_flow(name, entry, ends, steps, within))

    def read_saga(self, saga: type[S], key: str | int | UUID, db: Db | None = None) -> S | None:
        """The state of `key`, or `None` before its first step.

        It reads in the transaction of `db`, or else in that of the running handler, or else in a new one.
        """
        if self.database.is_async:
            raise TypeError("the service's adapter is async: write `await service.aread_saga(...)`")
        return drive(self._read_saga(saga, str(key), db))

    async def aread_saga(self, saga: type[S], key: str | int | UUID, db: Db | None = None) -> S | None:
        """`read_saga` for async code."""
        # Nothing limits the callers, so they take the loop's own threads, whose number is limited.
        work = self._read_saga(saga, str(key), db)
        return await run(work, is_async=self.database.is_async, in_thread=asyncio.to_thread)

    def main(self, app: Any = None) -> None:
        """Describes the service for `meshctl sync`, runs `schema` for the argument `migrate`, or serves on MESH_LISTEN.

        In the sandbox of a replay, each of these refuses any other database than the sandbox's.

        Args:
            app: An ASGI application into which the service is mounted, to be served in place of the service alone.
        """
        _command.main(self, self._schema, app)

    async def _read_saga(self, saga: type[S], key: str, db: Db | None) -> S | None:
        if db is None and (db := handlers_db(self.database)) is None:
            async with transaction(self.database) as own:
                return await self._read_saga(saga, key, own)
        stored = await call(self.database, db, "read_saga", saga.__saga__.name, key)
        return load(saga, stored["state"], stored["version"]) if stored else None

    def _check_style(self, *functions: Callable[..., Any] | None) -> None:
        adapter = type(self.database).__name__
        for function in filter(None, functions):
            is_async = inspect.iscoroutinefunction(function)
            if is_async and not self.database.is_async:
                raise DeclarationError(f"{function.__qualname__} is async, and {adapter} blocks: write `def`")
            # A lambda can return an awaitable.
            if self.database.is_async and not is_async and function.__name__ != "<lambda>":
                raise DeclarationError(f"{function.__qualname__} blocks, and {adapter} is async: write `async def`")


def _check_parentheses(name: object, decorator: str) -> None:
    if callable(name):
        raise DeclarationError(f"write `@service.{decorator}()`, with parentheses")


def _one_event(function: Callable[..., Any], others: dict[str, Any]) -> type[Event]:
    event, *more = consumed(function, others)
    if more:
        raise DeclarationError(f"{function.__qualname__} can consume only one event: write a function for each")
    return event
