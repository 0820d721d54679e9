"""The adapter for Django's ORM, and the mount for its URLs."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, TypeAlias

from asgiref.sync import sync_to_async
from django.core.exceptions import BadRequest, PermissionDenied
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.http import Http404, HttpRequest, HttpResponse
from django.urls import URLPattern, path
from psycopg.conninfo import conninfo_to_dict

from . import _effects, _sidecar
from ._database import Database, database_url, transaction_ended
from ._effects import Publishes
from ._handlers import PLACEHOLDER, Operation
from ._http import Problem, Request, Response
from ._operations import Host, Invocation
from ._registry import Registry

__all__ = ["Django", "Tx", "database_settings", "urls"]

Tx: TypeAlias = _effects.Tx[BaseDatabaseWrapper, Publishes]

# Handlers run in the request's own thread, whose connections Django manages.
_HOST = Host(lambda function: sync_to_async(function)(), (Http404, PermissionDenied, BadRequest))
_ADDRESS = {"NAME": "dbname", "USER": "user", "PASSWORD": "password", "HOST": "host", "PORT": "port"}


def database_settings(url: str | None = None) -> dict[str, Any]:
    """The entry of `DATABASES` for `url`, or else for `MESH_DATABASE_URL`."""
    options = conninfo_to_dict(url or database_url())
    address = {setting: options.pop(name, "") for setting, name in _ADDRESS.items()}
    return {"ENGINE": "django.db.backends.postgresql", **address, "OPTIONS": options}


class Django(Database[BaseDatabaseWrapper]):
    """A handler runs in `transaction.atomic(using)`, so models need no `tx.db`, which is that connection."""

    def __init__(self, using: str = DEFAULT_DB_ALIAS) -> None:
        self.using = using

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[BaseDatabaseWrapper]:
        db = connections[self.using]
        try:
            # Inside `atomic`, Django refuses a handler's `commit()` and `rollback()`.
            with transaction.atomic(self.using):
                yield db
        finally:
            # As at the end of a request: one that waits for an outcome returns its connection between the reads.
            if not db.in_atomic_block:
                db.close_if_unusable_or_obsolete()

    async def select(self, db: BaseDatabaseWrapper, function: str, *arguments: str) -> str:
        if db.needs_rollback:
            raise transaction_ended()
        if db.get_autocommit():
            raise RuntimeError("publish inside `transaction.atomic()`, so that rows and events are one commit")
        with db.cursor() as cursor:
            cursor.execute(f"select mesh.{function}({', '.join('%s' for _ in arguments)})", arguments)
            return str(cursor.fetchone()[0])

    def redirect(self, url: str) -> Callable[[], None]:
        # The connections of all threads share these settings.
        settings = connections.settings[self.using]
        former = dict(settings)
        connections[self.using].close()
        settings.update(database_settings(url), CONN_MAX_AGE=0)

        def undo() -> None:
            connections[self.using].close()
            settings.update(former)

        return undo

    async def close(self) -> None:
        """Django closes its connections itself."""


def urls(service: Registry[Any], *, decorators: Sequence[Callable[[Any], Any]] = ()) -> list[URLPattern]:
    """The sidecar's routes and the operations, for the root `urlpatterns`. Call it after the handlers are declared.

    Args:
        decorators: Wrap each operation's async view, outermost first, such as `login_required` or `csrf_exempt`. The
            sidecar's routes are checked by their signature, and need neither a login nor a CSRF token.
    """

    async def sidecar(request: HttpRequest, kind: str, name: str) -> HttpResponse:
        if request.method != "POST":
            return _not_allowed(["POST"])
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
            return _not_allowed(list(operations))
        return _send(
            await Invocation(service, operations[request.method], parameters, _receive(request), _HOST).respond()
        )

    return view


def _owning_its_transaction(view: Any) -> Any:
    """Exempts a view from `ATOMIC_REQUESTS`."""
    for alias in connections:
        view = transaction.non_atomic_requests(alias)(view)
    return view


def _not_allowed(methods: list[str]) -> HttpResponse:
    allowed = ", ".join(methods)
    return _send(Response.of_problem(Problem(405, f"this route takes {allowed}")).with_header("allow", allowed))


def _receive(request: HttpRequest) -> Request:
    headers = {name.lower(): value for name, value in request.headers.items()}
    return Request(headers, request.body, request.META.get("REMOTE_ADDR"), request)


def _send(response: Response) -> HttpResponse:
    return HttpResponse(response.body, status=response.status, headers=response.headers)
