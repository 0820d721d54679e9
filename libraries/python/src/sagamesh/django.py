"""The adapter for Django's ORM, and the mount for its URLs."""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from dataclasses import replace
from functools import partial
from typing import Any, TypeAlias

from asgiref.sync import sync_to_async
from django.core.exceptions import BadRequest, PermissionDenied
from django.core.handlers.wsgi import WSGIRequest
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.db.backends.utils import CursorWrapper
from django.db.utils import load_backend
from django.dispatch import receiver
from django.http import Http404, HttpRequest, HttpResponse
from django.urls import URLPattern, path
from psycopg import Connection, Cursor
from psycopg.conninfo import conninfo_to_dict

from . import _effects, _pools, _psycopg_access, _sidecar
from ._adapter import Adapter
from ._address import configured_url, for_libpq, password_file, with_defaults
from ._batch import keep_alone
from ._connections import screening, text_of
from ._database import drive
from ._django_recording import record_requests
from ._django_threads import in_spare_thread
from ._effects import Publishes
from ._failures import FailedAfterCommit, transaction_ended
from ._handlers import PLACEHOLDER, Operation
from ._hooks import MustRunAlone, package_of, refuse_hooks
from ._http import Request, Response
from ._lease import Lease, guarding
from ._operations import Host, Invocation
from ._pool_access import running_access
from ._registry import Registry
from ._routing import not_allowed
from ._savepoints import Savepoints
from ._screen import Screen
from ._watch import Watch, selection
from .wsgi import client_of

__all__ = ["Django", "Tx", "database_settings", "record_requests", "urls"]

Tx: TypeAlias = _effects.Tx[BaseDatabaseWrapper, Publishes]

# A lone transaction runs in the request's own thread, whose connections Django manages.
_HOST = Host(
    in_thread=lambda function: sync_to_async(function)(),
    in_spare_thread=in_spare_thread,
    answered_errors=(Http404, PermissionDenied, BadRequest),
    can_share=False,
)
_ADDRESS = {"NAME": "dbname", "USER": "user", "PASSWORD": "password", "HOST": "host", "PORT": "port"}


def database_settings(url: str | None = None) -> dict[str, Any]:
    """The entry of `DATABASES` for `url`, or else for `MESH_DATABASE_URL`.

    These other settings of Django 5.2 matter:

    - `OPTIONS["pool"]`: by Django's default, each delivery opens a connection. Avoid that with a pool, such as
      `{"max_size": 16}`, which needs `psycopg[pool]`.
    - `CONN_MAX_AGE` is an alternative to a pool only under WSGI. Under ASGI leave it at 0: each request has its own
      thread, so connections would pile up.
    - `ATOMIC_REQUESTS` can stay on, because the mounted views open their own transactions.
    - `DATA_UPLOAD_MAX_MEMORY_SIZE` limits a batch. A larger batch falls back to single deliveries.
    - `TEST["TEMPLATE"]`: `manage.py test` makes a database without the schema `mesh`. Name an idle database that has
      the schema here, or use pytest.
    """
    options: dict[str, Any] = conninfo_to_dict(for_libpq(url := url or configured_url()))
    if file := password_file(url):
        options["password"] = file
    address = {setting: options.pop(name, "") for setting, name in _ADDRESS.items()}
    return {"ENGINE": "django.db.backends.postgresql", **address, "OPTIONS": options}


class Django(Adapter[BaseDatabaseWrapper]):
    """A handler runs in `transaction.atomic(using)`, so models need no `tx.db`, which is that connection.

    Use models only in the handler's own thread, since each thread has its own connection. A thread that has inherited
    the handler's context variables is refused, and the writes of any other commit on their own. With several databases,
    only the alias `using` commits with the handler's events. If an `on_commit` function fails, the commit stands.

    A handler that uses `on_commit` runs alone, whatever its `batch`. So does all work if you receive the signal
    `connection_created`, or if the `ENGINE` is not one of Django's own.
    """

    def __init__(self, using: str = DEFAULT_DB_ALIAS) -> None:
        self.using = using

    @asynccontextmanager
    async def _watched_transaction(self, watch: Watch) -> AsyncIterator[BaseDatabaseWrapper]:
        db = connections[self.using]
        is_outermost = not db.in_atomic_block
        committed = list[bool]()
        try:
            self._connect(db, watch)
            # Inside `atomic`, Django refuses a handler's `commit()` and `rollback()`.
            with db.execute_wrapper(partial(_note_error, watch)), transaction.atomic(self.using):
                if is_outermost:
                    db.on_commit(partial(committed.append, True))
                try:
                    yield db
                except Exception:
                    watch.saw()
                    _drop_if_lost(db, watch)
                    raise
                watch.is_committing = True
        except Exception as error:
            if committed:
                raise FailedAfterCommit(error) from error
            if not watch.has_begun:
                watch.saw(error)
            raise
        finally:
            watch.release()
            # As at the end of a request: one that waits for an outcome returns its connection between the reads.
            if is_outermost:
                _drop_if_lost(db, watch)
                db.close_if_unusable_or_obsolete()

    async def select(self, db: BaseDatabaseWrapper, function: str, *arguments: str) -> str:
        if db.needs_rollback:
            raise transaction_ended()
        if db.get_autocommit():
            raise RuntimeError("publish inside `transaction.atomic()`, so that rows and events are one commit")
        with db.cursor() as cursor:
            cursor.execute(selection(function, ["%s"] * len(arguments)), arguments)
            return str(cursor.fetchone()[0])

    def redirect(self, url: str) -> Callable[[], None]:
        # The connections of all threads share these settings.
        settings = connections.settings[self.using]
        former = dict(settings)
        own = connections[self.using]
        settings.update(database_settings(url), CONN_MAX_AGE=0)
        # This thread's connection is set aside, since it may be in the transaction that Django opens around a test.
        connections[self.using] = connections.create_connection(self.using)

        def undo() -> None:
            connections[self.using].close()
            connections[self.using] = own
            settings.update(former)

        return undo

    async def close(self) -> None:
        """Django closes its own connections."""
        await self._sentinel.stop()

    def _connect(self, db: Any, watch: Watch) -> None:
        if db.pool:
            if _pools.adopt(db.pool, self._sentinel, is_async=False):
                _psycopg_access.restrict_pool(db.pool, self)
            watch.give_back = partial(_pools.make_room, db.pool)
        elif db.connection is None:
            db.settings_dict["OPTIONS"] = with_defaults(db.settings_dict["OPTIONS"])
        is_new = db.connection is None and not db.pool
        db.ensure_connection()
        self._sentinel.hold(db.connection)
        if not (is_new or db.in_atomic_block) and self._sentinel.needs_ping(db.connection):
            db.connection.cursor().execute("select 1")
            self._sentinel.answered(db.connection)
        db.close_if_health_check_failed()
        db.ensure_connection()
        self._sentinel.hold(db.connection)
        watch.begin()

    def _pool_use(self) -> tuple[int, int] | None:
        pool = getattr(connections[self.using], "pool", None)
        return _pools.use_of(pool) if pool else None

    async def _connect_apart(self) -> Any:
        settings = connections.settings[self.using]
        options = with_defaults({**settings["OPTIONS"], "pool": None})
        backend = load_backend(settings["ENGINE"])
        db = backend.DatabaseWrapper({**settings, "OPTIONS": options, "AUTOCOMMIT": True}, self.using)
        try:
            db.ensure_connection()
        finally:
            # A receiver of `connection_created` may have opened this thread's usual connection.
            connections.close_all()
        return db.connection

    def _lend(self, db: BaseDatabaseWrapper, lease: Lease) -> AbstractAsyncContextManager[BaseDatabaseWrapper]:
        return guarding(db, lease, derived=(CursorWrapper, Cursor))

    @asynccontextmanager
    async def _follow(self, db: BaseDatabaseWrapper, savepoints: Savepoints) -> AsyncIterator[None]:
        def follow(execute: Callable[..., Any], query: Any, *others: Any) -> Any:
            savepoints.sending(text := text_of(query))
            result = execute(query, *others)
            savepoints.succeeded(text)
            return result

        with db.execute_wrapper(follow):
            yield

    def _screen(self, db: BaseDatabaseWrapper, screen: Screen) -> AbstractContextManager[None]:
        return (
            screening(db.connection, screen) if isinstance(db.connection, Connection) else super()._screen(db, screen)
        )

    @contextmanager
    def _set_connection_aside(self) -> Iterator[None]:
        own = connections[self.using]
        second = connections[self.using] = connections.create_connection(self.using)
        try:
            yield
        finally:
            connections[self.using] = own
            second.close()

    def _refuse_hooks(self) -> None:
        super()._refuse_hooks()
        db: Any = connections[self.using]
        refuse_hooks("the database's ENGINE", [type(db)])
        for receivers in connection_created._live_receivers(type(db)):
            refuse_hooks("connection_created", receivers)
        if db.pool:
            _pools.refuse_callbacks(db.pool)

    def _share(self, db: BaseDatabaseWrapper) -> AbstractContextManager[Callable[[], None]]:
        earlier = len(db.run_on_commit)

        def refuse_on_commit() -> None:
            if any(package_of(hook[1]) != __package__ for hook in db.run_on_commit[earlier:]):
                raise MustRunAlone("it uses `on_commit`")

        return nullcontext(refuse_on_commit)

    def _discard(self, db: BaseDatabaseWrapper) -> None:
        # `save` asks for a rollback after any error, even if it could not build its statement.
        db.set_rollback(False)

    def _after_commit(self, db: BaseDatabaseWrapper, function: Callable[[], None]) -> None:
        if db.in_atomic_block:
            db.on_commit(function)


@receiver(connection_created)
def _guard(connection: BaseDatabaseWrapper, **_: Any) -> None:
    # `execute_wrapper` removes the last entry, and its block may be open now.
    if _refuse_other_connection not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _refuse_other_connection)


def _refuse_other_connection(execute: Callable[..., Any], query: Any, values: Any, many: bool, context: Any) -> Any:
    access = running_access()
    own = access.lease.db if access and not access.is_outside else None
    db = context["connection"]
    if access and isinstance(own, BaseDatabaseWrapper) and db is not own and db.alias == own.alias:
        raise RuntimeError(
            f"{access.lease.name} uses Django's connection of another thread, which is not part of its transaction: "
            "use models in the handler's own thread, or use `outside_transaction()` for work that commits on its own"
        )
    return execute(query, values, many, context)


def _note_error(watch: Watch, execute: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return execute(*arguments)
    except Exception as error:
        watch.saw(error)
        raise


def _drop_if_lost(db: Any, watch: Watch) -> None:
    """Inside `atomic`, this also keeps Django from connecting again only to end the block."""
    if (watch.is_down or watch.is_overdue) and db.connection is not None:
        db.connection.pgconn.finish()
        db.close()
        if db.pool:
            drive(_pools.replace_connections(db.pool, watch))


def urls(service: Registry[Any], *, decorators: Sequence[Callable[[Any], Any]] = ()) -> list[URLPattern]:
    """The sidecar's routes and the operations, for the root `urlpatterns`. Call it after the handlers are declared.

    `CsrfViewMiddleware` and `LoginRequiredMiddleware` let the sidecar pass, and apply to operations. Under WSGI, a
    client that waits for an outcome holds a worker.

    Args:
        decorators: Wrap each operation's async view, outermost first, such as `login_required` or `csrf_exempt`. The
            sidecar's routes are checked by their signature, and need neither a login nor a CSRF token.
    """

    async def sidecar(request: HttpRequest, kind: str, name: str) -> HttpResponse:
        if request.method != "POST":
            return _send(not_allowed(["POST"]))
        return _send(await _sidecar.answer(service, kind, name, _receive(request), _HOST))

    sidecar.__dict__.update(csrf_exempt=True, login_required=False)
    patterns = [path("mesh/<str:kind>/<str:name>", _owning_its_transaction(sidecar))]
    for route in dict.fromkeys(operation.path for operation in service._operations()):
        operations = {it.method: it for it in service._operations() if it.path == route}
        view = _view(service, operations)
        for decorate in reversed(decorators):
            view = decorate(view)
        pattern = PLACEHOLDER.sub(r"<str:\1>", route.removeprefix("/"))
        patterns += [path(pattern, _owning_its_transaction(view), name=it.name) for it in operations.values()]
    service._is_mounted = True
    return patterns


def _view(service: Registry[Any], operations: dict[str, Operation]) -> Any:
    async def view(request: HttpRequest, /, **parameters: str) -> HttpResponse:
        if request.method not in operations:
            return _send(not_allowed(list(operations)))
        operation = operations[request.method]
        if (operation.batch or 1) > 1:
            keep_alone(operation, "under Django's URLs, each request has its own thread and connection")
        host = replace(_HOST, client=client_of(request.META)) if isinstance(request, WSGIRequest) else _HOST
        invocation = Invocation(service, operation, parameters, _receive(request), host)
        response = _send(await invocation.respond())
        if invocation.is_refused:
            # Django would log each refusal of an overload as an error, and mail it to the `ADMINS`.
            vars(response)["_has_been_logged"] = True
        return response

    return view


def _owning_its_transaction(view: Any) -> Any:
    """Exempts a view from `ATOMIC_REQUESTS`."""
    for alias in connections:
        view = transaction.non_atomic_requests(alias)(view)
    return view


def _receive(request: HttpRequest) -> Request:
    headers = {name.lower(): value for name, value in request.headers.items()}
    return Request(
        headers, request.body, request.META.get("REMOTE_ADDR"), request, request.META.get("QUERY_STRING", "")
    )


def _send(response: Response) -> HttpResponse:
    return HttpResponse(response.body, status=response.status, headers=response.headers)
