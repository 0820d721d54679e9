"""Finds the handler of a request, for a server without a web framework."""

import re
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from urllib.parse import unquote

from . import _sidecar
from ._handlers import Operation
from ._http import BODY_BYTES_MAX, Problem, Request, Response
from ._operations import Host, Invocation
from ._registry import Registry

Answer = Callable[[Request, Host], Awaitable[Response]]


def sidecar_route(service: Registry[Any], method: str, path: str) -> Answer | None:
    names = re.fullmatch(r"/mesh/([^/]+)/([^/]+)", path)
    return partial(_sidecar.answer, service, names[1], names[2]) if names and method == "POST" else None


def route(service: Registry[Any], method: str, path: str) -> tuple[Answer, int]:
    """The function that answers at a percent-encoded path, and the largest body that it takes."""
    if answer := sidecar_route(service, method, path):
        return answer, _sidecar.BATCH_BYTES_MAX
    found = matching(service, path)
    if not found:
        raise Problem.not_found("there is no such route")

    async def respond(request: Request, host: Host) -> Response:
        for operation, parameters in found:
            if operation.method == method:
                return await Invocation(service, operation, parameters, request, host).respond()
        return not_allowed([operation.method for operation, _ in found])

    return respond, BODY_BYTES_MAX


def matching(service: Registry[Any], path: str) -> list[tuple[Operation, dict[str, str]]]:
    """The operations at a percent-encoded path, each with its parameters."""
    found = []
    for operation in service._operations():
        if values := operation.path_pattern.fullmatch(path):
            pairs = zip(operation.path_parameters, values.groups(), strict=True)
            found.append((operation, {parameter.name: unquote(value) for parameter, value in pairs}))
    return found


def not_allowed(methods: list[str]) -> Response:
    allowed = ", ".join(methods)
    return Response.of_problem(Problem(405, f"this route takes {allowed}")).with_header("allow", allowed)
