"""Mounts a service into a FastAPI application."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from fastapi import FastAPI, Request, Response, params
from starlette.requests import ClientDisconnect

from . import _http, _sidecar
from ._handlers import Operation
from ._operations import Host, Invocation
from ._queue import Client
from ._registry import Registry
from .asgi import _hang_up, read

__all__ = ["mount"]

_HEADERS = {
    "Idempotency-Key": "A random UUID. A request that is repeated with it gets the first reply, and no second effect.",
    "Prefer": "With `wait=N`, the reply is the outcome, if that is known within N seconds.",
}


def mount(
    app: FastAPI, service: Registry[Any], *, prefix: str = "", dependencies: Sequence[params.Depends] = ()
) -> None:
    """Adds the sidecar's routes and the operations. Call it after the handlers are declared.

    Args:
        prefix: Comes before the path of each operation.
        dependencies: Run before each operation, as for authentication. The sidecar's routes are checked by their
            signature, and skip these and the application's own dependencies.
    """

    async def sidecar(request: Request) -> Response:
        async def answer(received: _http.Request) -> _http.Response:
            kind = request.path_params["kind"]
            name = request.path_params["name"]
            return await _sidecar.answer(service, kind, name, received, _host(app, request))

        return await _serve(request, _sidecar.BATCH_BYTES_MAX, answer)

    app.add_route("/mesh/{kind}/{name}", sidecar, methods=["POST"], include_in_schema=False)
    # A catch-all route or a mount at the root must not hide it.
    app.router.routes.insert(0, app.router.routes.pop())
    for operation in service._operations():
        app.add_api_route(
            prefix + operation.path,
            _endpoint(app, service, operation),
            methods=[operation.method],
            name=operation.function.__name__,
            description=operation.summary,
            dependencies=dependencies,
            openapi_extra=_openapi(operation),
        )
    service._is_mounted = True


def _host(app: FastAPI, request: Request) -> Host:
    handled = (it for it in app.exception_handlers if isinstance(it, type) and it is not Exception)
    return Host(answered_errors=tuple(handled), client=Client(partial(_hang_up, request.receive)))


def _endpoint(app: FastAPI, service: Registry[Any], operation: Operation) -> Callable[[Request], Awaitable[Response]]:
    async def endpoint(request: Request) -> Response:
        path = {it.name: request.path_params[it.name] for it in operation.path_parameters}

        async def answer(received: _http.Request) -> _http.Response:
            return await Invocation(service, operation, path, received, _host(app, request)).respond()

        return await _serve(request, _http.BODY_BYTES_MAX, answer)

    return endpoint


async def _serve(
    request: Request, bytes_max: int, answer: Callable[[_http.Request], Awaitable[_http.Response]]
) -> Response:
    # `stream` also has a body that a dependency has read.
    chunks = request.stream()

    async def receive() -> dict[str, Any]:
        try:
            chunk = await anext(chunks, None)
        except ClientDisconnect:
            return {"type": "http.disconnect"}
        return {"type": "http.request", "body": chunk or b"", "more_body": chunk is not None}

    try:
        response = await answer(await read(request.scope, receive, bytes_max, request))
    except _http.Problem as problem:
        response = _http.Response.of_problem(problem)
    return Response(response.body, response.status, response.headers)


def _openapi(operation: Operation) -> dict[str, Any]:
    """The library checks the request, so that its problems are the same everywhere. FastAPI only documents it."""
    in_path = [
        {"name": it.name, "in": "path", "required": True, "schema": _inlined(it.adapter.json_schema())}
        for it in operation.path_parameters
    ]
    headers = [
        {"name": name, "in": "header", "description": description, "schema": {"type": "string"}}
        for name, description in _HEADERS.items()
        if name != "Prefer" or operation.outcome
    ]
    extra: dict[str, Any] = {"parameters": in_path + headers}
    if operation.body:
        content = {"application/json": {"schema": _inlined(operation.body.adapter.json_schema())}}
        extra["requestBody"] = {"required": True, "content": content}
    return extra


def _inlined(schema: dict[str, Any]) -> Any:
    """The schema without `$defs`, which a reference inside an OpenAPI document cannot reach."""
    definitions = schema.pop("$defs", {})

    def inline(value: Any, enclosing: tuple[str, ...]) -> Any:
        if isinstance(value, list):
            return [inline(it, enclosing) for it in value]
        if not isinstance(value, dict):
            return value
        if isinstance(value.get("$ref"), str):
            name = value["$ref"].rpartition("/")[2]
            beside = {key: it for key, it in value.items() if key != "$ref"}
            return beside if name in enclosing else inline(definitions[name], (*enclosing, name)) | beside
        return {key: inline(it, enclosing) for key, it in value.items()}

    return inline(schema, ())
