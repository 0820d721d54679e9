"""Serves a service as an ASGI application, without a web framework."""

from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from functools import partial
from typing import Any
from urllib.parse import quote, unquote

from ._http import BODY_BYTES_MAX, Problem, Request, Response
from ._incoming import Incoming
from ._operations import Host
from ._queue import Client
from ._record import Received
from ._registry import Registry
from ._routing import route

__all__ = ["RecordRequests", "application"]

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]


def application(service: Registry[Any]) -> Callable[[Message, Receive, Send], Awaitable[None]]:
    """The sidecar's routes below `/mesh/`, and the operations' routes without any authentication."""

    async def app(scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            while (await receive())["type"] == "lifespan.startup":
                await send({"type": "lifespan.startup.complete"})
            await service.database.close()
            await send({"type": "lifespan.shutdown.complete"})
        elif scope["type"] == "http":
            try:
                answer, bytes_max = route(service, scope["method"], _path(scope))
                request = await read(scope, receive, bytes_max, scope)
                response = await answer(request, Host(client=Client(partial(_hang_up, receive))))
            except Problem as problem:
                response = Response.of_problem(problem)
            await _send(response, send)

    return app


class RecordRequests:
    """Lets named publishers record their requests: `app.add_middleware(RecordRequests)`, around your authentication."""

    def __init__(self, app: Callable[[Message, Receive, Send], Awaitable[None]]) -> None:
        self._app = app

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return await self._app(scope, receive, send)
        head = Request(_headers(scope["headers"]), b"", (scope.get("client") or [None])[0])
        segments = [unquote(it) for it in _path(scope).split("/")[1:]]
        body = bytearray()
        held: list[Message] = []

        async def copy() -> Message:
            message = await receive()
            body.extend(message.get("body", b"")[: BODY_BYTES_MAX + 1 - len(body)])
            return message

        def received() -> Received | None:
            query = scope["query_string"].decode("latin-1")
            content_type = head.headers.get("content-type", "")
            parts = Received(scope["method"], segments, scope.get("path_params", {}), query, content_type, bytes(body))
            return parts if len(body) <= BODY_BYTES_MAX else None

        async def hold(message: Message) -> None:
            held.append(message)

        incoming = Incoming(head, received)
        if incoming.rerun and (why := await incoming.rerun.refusal()):
            return await _send(Response.text(503, why), send)
        with incoming.serving():
            # A replay goes on at the response, and a dependency of FastAPI commits after it.
            await self._app(scope, copy, hold if incoming.rerun else send)
        for message in held:
            await send(message)


async def _send(response: Response, send: Send) -> None:
    length = {} if response.status == 204 else {"content-length": str(len(response.body))}
    headers = [(name.encode(), value.encode()) for name, value in (response.headers | length).items()]
    await send({"type": "http.response.start", "status": response.status, "headers": headers})
    await send({"type": "http.response.body", "body": response.body})


def _path(scope: Message) -> str:
    """The raw path, which keeps an encoded slash inside its parameter."""
    path: str = scope["raw_path"].decode("latin-1") if scope.get("raw_path") else quote(scope["path"])
    return path.removeprefix(scope.get("root_path", ""))


async def read(scope: Message, receive: Receive, bytes_max: int, native: Any) -> Request:
    body = bytearray()
    has_more = True
    while has_more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise Problem.bad_request("the client left before the end of its request")
        body += message.get("body", b"")
        has_more = message.get("more_body", False)
        if len(body) > bytes_max:
            raise Problem(413, f"the body has more than {bytes_max} bytes")
    query = scope.get("query_string", b"").decode("latin-1")
    return Request(_headers(scope["headers"]), bytes(body), (scope.get("client") or [None])[0], native, query)


async def _hang_up(receive: Receive) -> bool:
    """Waits for the message that follows a request's body, and returns whether the client has left."""
    return bool((await receive())["type"] == "http.disconnect")


def _headers(lines: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    headers: dict[str, str] = {}
    for raw_name, raw_value in lines:
        name = raw_name.decode("latin-1").lower()
        value = raw_value.decode("latin-1")
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return headers
