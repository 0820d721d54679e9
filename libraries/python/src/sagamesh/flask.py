"""Mounts a service into a Flask application."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any
from wsgiref.types import StartResponse, WSGIEnvironment

from flask import Flask, Response, request
from werkzeug.exceptions import HTTPException, RequestEntityTooLarge

from . import _http
from ._handlers import PLACEHOLDER, Operation
from ._operations import Host, Invocation
from ._registry import Registry, watch_sqlalchemy
from ._routing import sidecar_route
from .wsgi import RecordRequests, answer_with, path_of, serving

__all__ = ["RecordRequests", "mount"]


def mount(
    app: Flask, service: Registry[Any], *, prefix: str = "", decorators: Sequence[Callable[[Any], Any]] = ()
) -> None:
    """Adds the sidecar's routes and the operations. Call it after the handlers are declared.

    Every handler runs in an application context of its own. There, Flask-SQLAlchemy's `db.session` is the
    handler's transaction if the adapter has `db.engine`, and otherwise it is refused.

    Args:
        prefix: Comes before the path of each operation.
        decorators: Wrap each operation's view, outermost first, such as `login_required`. The sidecar's routes are
            checked by their signature, and skip these and your `before_request` functions.
    """
    watch_sqlalchemy()
    own = app.wsgi_app
    of_sidecar = serving(service, None, Host(member_scope=app.app_context))

    def wsgi_app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        if not sidecar_route(service, environ["REQUEST_METHOD"], path_of(environ)):
            return own(environ, start_response)
        with app.app_context():
            return of_sidecar(environ, start_response)

    vars(app)["wsgi_app"] = wsgi_app
    for operation in service._operations():
        view = _view(app, service, operation)
        for decorate in reversed(decorators):
            view = decorate(view)
        rule = prefix + PLACEHOLDER.sub(r"<\1>", operation.path)
        app.add_url_rule(rule, operation.name, view, methods=[operation.method])
    service._is_mounted = True


def _view(app: Flask, service: Registry[Any], operation: Operation) -> Callable[..., Response]:
    def view(**path: str) -> Response:
        _release_session(app)

        async def answer(received: _http.Request, host: Host) -> _http.Response:
            return await Invocation(service, operation, path, received, host).respond()

        handled = (it for it in app.error_handler_spec[None][None] if it is not Exception)
        host = Host(answered_errors=(HTTPException, *handled))
        if (request.content_length or 0) > _http.BODY_BYTES_MAX:
            raise RequestEntityTooLarge
        response = answer_with(answer, request.environ, request.get_data(), host, request)
        return Response(response.body, response.status, response.headers)

    return view


def _release_session(app: Flask) -> None:
    """A login has read its user on `db.session`, which the handler could not use while it keeps that connection."""
    if (extension := app.extensions.get("sqlalchemy")) and watch_sqlalchemy():
        from ._flask_session import release_if_only_read

        release_if_only_read(extension.session())
