"""Requests, replies and problems, apart from any web framework."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any, Self
from uuid import UUID

from pydantic_core import to_json, to_jsonable_python

# The largest body that an operation accepts, and that a named publisher records.
BODY_BYTES_MAX = 256 * 1024

_PROBLEM_TYPES = {413: "too-large", 415: "media-type", 422: "invalid", 500: "internal", 503: "unavailable"}


@dataclass(frozen=True)
class Request:
    """A client's request, as an operation's functions `context` and `user` get it."""

    headers: Mapping[str, str]
    """By their names in lower case."""
    body: bytes
    peer: str | None = None
    """The address of the connection's other end."""
    native: Any = None
    """Your framework's request, or the ASGI scope or WSGI environ, with what your authentication has left there."""
    query: str = ""
    """The URL's query, as the client has written it."""

    def header(self, name: str) -> str:
        """The value of a header. A request without it gets 400."""
        if name.lower() not in self.headers:
            raise Problem.bad_request(f"the header {name} is missing")
        return self.headers[name.lower()]


@dataclass(frozen=True)
class Reply:
    """An operation's response. It commits with the work, and is stored encrypted for a repeated request."""

    status: int
    body: Any = None
    """Any value that Pydantic can write as JSON."""
    location: str | None = None
    awaited_key: str | None = None

    @classmethod
    def ok(cls, body: Any) -> Self:
        return cls(200, body)

    @classmethod
    def created(cls, location: str, body: Any) -> Self:
        return cls(201, body, location)

    @classmethod
    def accepted(cls, body: Any) -> Self:
        return cls(202, body)

    @classmethod
    def no_content(cls) -> Self:
        return cls(204)

    def awaiting(self, key: str | int | UUID) -> Self:
        """Lets a request that may wait do so for the operation's `outcome` of `key`."""
        return replace(self, awaited_key=str(key))


class Problem(Exception):
    """Refuses a request, as `application/problem+json`. All rolls back, so the client may use its key again."""

    def __init__(self, status: int, detail: str, errors: Mapping[str, str] | None = None) -> None:
        super().__init__(detail)
        self.status = HTTPStatus(status)
        self.detail = detail
        self.errors = errors or {}

    @classmethod
    def bad_request(cls, detail: str) -> Self:
        return cls(400, detail)

    @classmethod
    def not_found(cls, detail: str) -> Self:
        return cls(404, detail)

    @classmethod
    def conflict(cls, detail: str) -> Self:
        return cls(409, detail)

    @classmethod
    def invalid(cls, errors: Mapping[str, str]) -> Self:
        """422, with the fault of each invalid field."""
        only = "".join(f"{name}: {fault}" for name, fault in errors.items())
        return cls(422, only if len(errors) == 1 else f"{len(errors)} fields of the request are invalid", errors)

    def document(self) -> dict[str, Any]:
        """The body of the response."""
        status = self.status
        kind = _PROBLEM_TYPES.get(status, status.name.lower().replace("_", "-"))
        body: dict[str, Any] = {"type": f"urn:mesh:problem:{kind}", "title": status.phrase, "status": status.value}
        body["detail"] = self.detail
        if self.errors:
            body["errors"] = [{"field": name, "detail": fault} for name, fault in self.errors.items()]
        return body


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)

    @classmethod
    def json(cls, body: Any) -> Self:
        return cls(200, to_json(body), {"content-type": "application/json"})

    @classmethod
    def text(cls, status: int, text: str) -> Self:
        return cls(status, text.encode(errors="replace"), {"content-type": "text/plain; charset=utf-8"})

    @classmethod
    def of_reply(cls, reply: Mapping[str, Any]) -> Self:
        """The response for the protocol's form of a reply."""
        body = b"" if reply.get("body") is None else to_json(reply["body"])
        # An application's API may have an error format of its own.
        is_problem = reply["status"] >= 400 and isinstance(reply.get("body"), dict) and "type" in reply["body"]
        headers = {
            "content-type": body and ("application/problem+json" if is_problem else "application/json"),
            "location": reply.get("location"),
            "retry-after": reply.get("retry_after"),
        }
        return cls(reply["status"], body, {name: str(value) for name, value in headers.items() if value})

    @classmethod
    def of_problem(cls, problem: Problem) -> Self:
        retry_after = 1 if problem.status == 503 else None
        return cls.of_reply({"status": problem.status.value, "body": problem.document(), "retry_after": retry_after})

    def with_header(self, name: str, value: object) -> Self:
        return replace(self, headers={**self.headers, name: str(value)})


def encode_reply(result: Any) -> dict[str, Any]:
    """The protocol's form of a handler's result. It is made before the commit, so that a bad one rolls back."""
    reply = result if isinstance(result, Reply) else Reply(204 if result is None else 200, result)
    if reply.location and not (reply.location.isascii() and reply.location.isprintable()):
        raise ValueError("the reply's location is no valid header: percent-encode it")
    body = to_jsonable_python(reply.body, by_alias=True, inf_nan_mode="constants")
    try:
        json.dumps(body, allow_nan=False)
    except ValueError:
        raise ValueError("the reply has a number that is not finite, which JSON lacks: convert it first") from None
    fields = {"status": reply.status, "body": body, "location": reply.location, "awaiting": reply.awaited_key}
    return {name: value for name, value in fields.items() if value is not None}
