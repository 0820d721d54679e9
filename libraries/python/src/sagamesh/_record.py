"""Turns a request to one of the application's own routes into the record from which a replay sends it again."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from email import message_from_bytes, policy
from typing import Any
from urllib.parse import parse_qsl

from ._secrets import REDACTED, Secrets


@dataclass(frozen=True)
class Received:
    """The parts of a request that a record holds. Headers are not among them."""

    method: str
    segments: Sequence[str]
    """The path, split at each slash after the first, and decoded."""
    parameters: Mapping[str, object]
    """The values that the router has found in the path."""
    query: str
    content_type: str
    body: bytes


def encode_record(received: Received, caller: object, recording: Secrets) -> str | None:
    """The record as JSON, or `None` for a request that cannot be sent again, such as an upload."""
    parameters = {name: str(value) for name, value in received.parameters.items()}
    secrets = [value for name, value in parameters.items() if recording.is_secret(name)]
    # A value with a slash is either one escaped segment or several.
    hidden = {part for value in secrets for part in (value, *value.split("/"))}
    media_type = received.content_type.partition(";")[0].strip().lower()
    try:
        record = {
            "mesh.method": received.method,
            "mesh.segments": [REDACTED if it and it in hidden else it for it in received.segments],
            "mesh.path": parameters,
            "mesh.query": _url_decoded(received.query),
            **({} if caller is None else {"mesh.caller": str(caller)}),
            **({"mesh.media_type": media_type, "mesh.body": _decoded(media_type, received)} if received.body else {}),
        }
        recording.redact(record)
        return json.dumps(record, allow_nan=False, separators=(",", ":"))
    except Exception:
        # The route has accepted the request, so its record must not fail it.
        return None


def _decoded(media_type: str, received: Received) -> Any:
    if re.fullmatch(r"application/(.+\+)?json", media_type):
        return json.loads(received.body)
    if media_type == "application/x-www-form-urlencoded":
        return _url_decoded(received.body.decode())
    if media_type == "multipart/form-data":
        return _fields(_parts(received))
    raise ValueError("the body is neither JSON nor a form")


def _url_decoded(text: str) -> dict[str, Any]:
    return _fields(parse_qsl(text, keep_blank_values=True))


def _parts(received: Received) -> Iterator[tuple[str, str]]:
    head = f"Content-Type: {received.content_type}\r\n\r\n".encode()
    parts: Iterable[Any] = message_from_bytes(head + received.body, policy=policy.HTTP).iter_parts()
    for part in parts:
        value = part.get_payload(decode=True)
        if part.get_filename() is None:
            yield part["content-disposition"].params["name"], value.decode()
        # A browser also sends a file input that was left empty.
        elif value:
            raise ValueError("a capture cannot hold a file")


def _fields(pairs: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """The values of a query or of a form by name, with a list for a name that is repeated."""
    fields: dict[str, list[str]] = {}
    for name, value in pairs:
        fields.setdefault(name, []).append(value)
    return {name: values if len(values) > 1 else values[0] for name, values in fields.items()}
