"""Serves a service inside a WSGI application.

A request holds one of the server's threads until it is answered, also while it waits for an outcome. So give the
server more threads than the pool has connections, as with `gunicorn --threads 16` for a pool of five. Workers of gevent
and eventlet are refused.

With gunicorn and Werkzeug's server, a request whose client has left does not begin. On Linux, its wait for a thread
also counts as time in the queue of requests. Other servers expose neither fact, so limit their backlog yourself.
"""

import asyncio
import io
import os
import socket
import sys
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from http.client import responses
from threading import Lock, Thread
from typing import Any, TypeVar
from urllib.parse import quote, unquote
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from ._http import BODY_BYTES_MAX, Problem, Request, Response
from ._incoming import Incoming
from ._operations import Host
from ._queue import Client
from ._record import Received
from ._registry import Registry
from ._routing import Answer, matching, route, sidecar_route

__all__ = ["RecordRequests", "application"]

T = TypeVar("T")

_starting = Lock()


def application(service: Registry[Any], app: WSGIApplication | None = None) -> WSGIApplication:
    """The sidecar's routes below `/mesh/`, and the operations' routes without any authentication.

    Args:
        app: Your own application, which gets every other request.
    """
    return serving(service, app, Host())


def serving(service: Registry[Any], app: WSGIApplication | None, host: Host) -> WSGIApplication:
    def serve(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        method = environ["REQUEST_METHOD"]
        path = path_of(environ)
        has_operation = any(operation.method == method for operation, _ in matching(service, path))
        if app and not (has_operation or sidecar_route(service, method, path)):
            return app(environ, start_response)
        try:
            answer, bytes_max = route(service, method, path)
            response = answer_with(answer, environ, _read(environ, bytes_max), host, environ)
        except Problem as problem:
            response = Response.of_problem(problem)
        return _send(response, start_response)

    return serve


class RecordRequests:
    """Lets named publishers record their requests. With Flask, write `app.wsgi_app = RecordRequests(app.wsgi_app)`."""

    def __init__(self, app: WSGIApplication) -> None:
        self._app = app

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        head = Request(_headers(environ), b"", environ.get("REMOTE_ADDR"))
        body = _kept_body(environ)

        def received() -> Received | None:
            segments = [unquote(it) for it in path_of(environ).split("/")[1:]]
            query = environ.get("QUERY_STRING", "")
            content_type = head.headers.get("content-type", "")
            parameters = getattr(environ.get("werkzeug.request"), "view_args", None) or {}
            if body is None:
                return None
            return Received(environ["REQUEST_METHOD"], segments, parameters, query, content_type, body)

        incoming = Incoming(head, received)
        if incoming.rerun and (why := _wait_for(incoming.rerun.refusal())):
            return _send(Response.text(503, why), start_response)
        with incoming.serving():
            return self._app(environ, start_response)


def answer_with(answer: Answer, environ: WSGIEnvironment, body: bytes, host: Host, native: Any) -> Response:
    request = Request(_headers(environ), body, environ.get("REMOTE_ADDR"), native, environ.get("QUERY_STRING", ""))
    return _wait_for(answer(request, replace(host, client=client_of(environ))))


def client_of(environ: WSGIEnvironment) -> Client:
    """WSGI tells nothing about a client's connection, but gunicorn and Werkzeug's server expose its socket."""
    connection = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
    if not isinstance(connection, socket.socket):
        return Client()
    return Client(has_left=partial(_has_ended, connection), waited_seconds=_seconds_since_data(connection))


def _seconds_since_data(connection: socket.socket) -> float:
    """The time since the end of the request has reached this machine. It is `tcpi_last_data_recv` of Linux."""
    if sys.platform == "linux":
        with suppress(OSError):
            return int.from_bytes(connection.getsockopt(socket.SOL_TCP, socket.TCP_INFO, 56)[52:], sys.byteorder) / 1000
    return 0


def _has_ended(connection: socket.socket) -> bool:
    try:
        # A copy has neither the original's timeout nor its TLS, which cannot peek.
        with socket.socket(fileno=socket.dup(connection.fileno())) as copy:
            return copy.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT) == b""
    except OSError as error:
        return isinstance(error, ConnectionError)


def _read(environ: WSGIEnvironment, bytes_max: int) -> bytes:
    # Without a length, only a server that ends the input itself lets it be read.
    length = _length(environ) or (bytes_max + 1 if environ.get("wsgi.input_terminated") else 0)
    body: bytes = environ["wsgi.input"].read(min(length, bytes_max + 1))
    if len(body) > bytes_max:
        raise Problem(413, f"the body has more than {bytes_max} bytes")
    return body


def path_of(environ: WSGIEnvironment) -> str:
    """The raw path if the server has kept it, which leaves an encoded slash inside its parameter."""
    path: str = environ.get("PATH_INFO", "")
    raw: str = (environ.get("RAW_URI") or environ.get("REQUEST_URI") or "").partition("?")[0]
    raw = raw.removeprefix(quote(environ.get("SCRIPT_NAME", ""), encoding="latin-1"))
    return raw if unquote(raw, "latin-1") == path else quote(path.encode("latin-1"))


def _length(environ: WSGIEnvironment) -> int:
    length = environ.get("CONTENT_LENGTH", "")
    return int(length) if length.isdecimal() else 0


def _kept_body(environ: WSGIEnvironment) -> bytes | None:
    """Reads the body and puts it back, unless it is too large to be recorded or has no length."""
    if _length(environ) > BODY_BYTES_MAX or "HTTP_TRANSFER_ENCODING" in environ:
        return None
    body: bytes = environ["wsgi.input"].read(_length(environ))
    environ["wsgi.input"] = io.BytesIO(body)
    return body


def _headers(environ: WSGIEnvironment) -> dict[str, str]:
    names = (name for name in environ if name.startswith("HTTP_") or name in ("CONTENT_TYPE", "CONTENT_LENGTH"))
    return {name.removeprefix("HTTP_").replace("_", "-").lower(): environ[name] for name in names if environ[name]}


def _send(response: Response, start_response: StartResponse) -> Iterable[bytes]:
    length = {} if response.status == 204 else {"content-length": str(len(response.body))}
    start_response(f"{response.status} {responses.get(response.status, '')}", [*(response.headers | length).items()])
    return [response.body]


def _wait_for(work: Awaitable[T]) -> T:
    """Runs `work` with the caller's context variables. All threads share one loop, so that requests can be batched."""

    async def run() -> T:
        return await work

    with _starting:
        loop = _loop_of(os.getpid())
    return asyncio.run_coroutine_threadsafe(run(), loop).result()


@cache
def _loop_of(_process: int) -> asyncio.AbstractEventLoop:
    """A worker that the server forks does not inherit the thread, so each process starts its own."""
    loop = asyncio.new_event_loop()
    Thread(target=loop.run_forever, name="sagamesh-loop", daemon=True).start()
    return loop
