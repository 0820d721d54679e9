"""Lets libpq connect wherever the sidecar does. See "The address of the database" in docs/configuration.md."""

import os
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

from ._patience import limit

CONNECT_SECONDS = 5
# A connection that waits for a reply sends nothing else, so it would never learn that its peer has forgotten it.
_KEEPALIVES = {"keepalives_idle": 5, "keepalives_interval": 3, "keepalives_count": 3}
_URL = re.compile(r"(?P<address>postgres(ql)?://([^@/]*@)?[^?]*)\??(?P<query>.*)")
# The sidecar refuses an unknown parameter with such a name, and so should libpq.
_NOT_IGNORED = re.compile(r"ssl|tls|cert|auth|crypt|gss|verif|secur|[^\w.-]", re.IGNORECASE)


class PasswordFile:
    """The parameter `password_file` of a URL. A driver turns it into text for each connection, which reads the file."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._latest = ""

    def __str__(self) -> str:
        # While its writer has removed or emptied the file, the previous password stays.
        with suppress(OSError, UnicodeError, IndexError):
            text = Path(self.path).read_text(encoding="utf-8-sig")
            self._latest = text.splitlines()[0] or self._latest
        return self._latest


def configured_url() -> str:
    """`MESH_DATABASE_URL` as it is written, or else a URL whose host explains the failure."""
    return os.environ.get("MESH_DATABASE_URL") or "postgresql:///none?host=/MESH_DATABASE_URL-is-not-set"


def database_url() -> str:
    """`MESH_DATABASE_URL`, spelled so that libpq reads it as the sidecar does.

    Without that variable, as for `meshctl sync` and in tests, it is a URL whose host explains the failure.

    The URL has the sidecar's TLS settings, so use it for a connection of your own. `verify-full` without a CA file
    trusts the system's authorities. With a CA file, libpq trusts only that file.

    With a `password_file`, the URL has the password of this moment, so call this function for each connection. A pool
    of psycopg takes the function itself in place of a URL.
    """
    return for_libpq(configured_url())


def password_file(url: str) -> PasswordFile | None:
    written = (pair.partition("=") for pair in url.partition("?")[2].split("&"))
    paths = [value for name, _, value in written if value and _bare(name) == "passwordfile"]
    return _password_file_at(unquote(paths[-1])) if paths else None


# One object for each path, so that the previous password is remembered.
_password_file_at = cache(PasswordFile)


def for_libpq(url: str) -> str:
    """`url` with libpq's names for its parameters, without those of other drivers, and with its authorities."""
    parts = _URL.fullmatch(url)
    if not parts:
        return url
    written = (pair.partition("=") for pair in parts["query"].split("&"))
    pairs = [(name, value) for spelled, _, value in written if value and (name := _libpq_name(spelled))]
    given = {name: unquote(value) for name, value in pairs}
    # In libpq, `ssl=true` would also lower `verify-full`.
    is_required = given.get("ssl", "").lower() in ("true", "1", "require")
    added = {"sslmode": "require"} if is_required and not _setting(given, "sslmode").startswith("verify") else {}
    added |= system_authorities(given | added)
    if file := password_file(url):
        added["password"] = str(file)
    kept = [f"{name}={value}" for name, value in pairs if name not in ("ssl", "password_file", *added)]
    query = "&".join(kept + [f"{name}={quote(value)}" for name, value in added.items()])
    return f"{parts['address']}?{query}" if query else parts["address"]


def pool_size() -> int:
    """The connections of a pool that the library makes. `connections` in mesh.toml sets the variable."""
    size = os.environ.get("SAGAMESH_POOL_SIZE") or "16"
    if not (size.isdecimal() and int(size) > 0):
        raise ValueError(f"SAGAMESH_POOL_SIZE is {size!r}, and must be a whole number above 0")
    return int(size)


def with_defaults(parameters: Mapping[str, Any]) -> dict[str, Any]:
    """The parameters of a connection, and the time limits and authorities that they leave open."""
    timeout = {} if os.environ.get("PGCONNECT_TIMEOUT") else {"connect_timeout": limit(CONNECT_SECONDS)}
    return {**timeout, **_KEEPALIVES, **parameters, **system_authorities(parameters)}


def system_authorities(parameters: Mapping[str, Any]) -> dict[str, str]:
    """The parameters that verify the server by the system's authorities, if it is to be verified without a CA file."""
    named = _setting(parameters, "sslrootcert")
    mode = _setting(parameters, "sslmode")
    has_file = bool(named) or os.path.isfile(os.path.expanduser("~/.postgresql/root.crt"))
    is_wanted = named == "system" or (mode.startswith("verify") and not has_file)
    if not is_wanted or mode == "disable":
        return {}
    # The OpenSSL in psycopg's wheel does not know where this system keeps its authorities, and Python's does.
    return {"sslmode": "verify-full", "sslrootcert": ssl.get_default_verify_paths().cafile or "system"}


def _setting(parameters: Mapping[str, Any], name: str) -> str:
    return str(parameters.get(name) or os.environ.get(f"PG{name.upper()}", ""))


def _bare(name: str) -> str:
    return re.sub("[-_]", "", name.lower())


def _libpq_name(written: str) -> str | None:
    """Reads `sslMode` and `ssl-mode` as `sslmode`. A parameter that the sidecar ignores has no name."""
    with suppress(ImportError):
        known = (option.keyword.decode() for option in import_module("psycopg").pq.Conninfo.get_defaults())
        names: dict[str, str] = {name.replace("_", ""): name for name in known} | {"sslca": "sslrootcert"}
        return names.get(_bare(written)) or (written if _NOT_IGNORED.search(written) else None)
    return written
