"""Tells the callers of an operation apart, so that nobody gets the reply to another's `Idempotency-Key`.

The runtime and the other library make the same digest. `libraries/secret-cases.json` tests all three.
"""

import re
from base64 import urlsafe_b64encode
from collections.abc import Mapping, Sequence
from hashlib import pbkdf2_hmac
from uuid import UUID

# A header with one of these in its name says who is calling. Gateways have many names for that.
_IDENTIFYING = re.compile(
    "account|api-?key|auth|client-(cert|id)|consumer|cookie|customer|email|jwt|oidc|passw|principal|secret|session"
    "|tenant|token|user"
)
_NOT_IDENTIFYING = re.compile("csrf|sec-fetch|user-agent|xsrf")
# The cookies of analytics and load balancers, which change between two tries of one caller.
_PASSING_COOKIES = ("AWSALB", "__cf", "_fbp", "_ga", "_gcl", "_gid")
# A secret whose JSON is shorter may have been chosen by a person.
_GUESSABLE_BYTES = 26
# The rounds for a secret that could be guessed. They take a few milliseconds.
_SLOW_ROUNDS = 20_000


def digest(salt: str, headers: Mapping[str, str], secrets: Sequence[tuple[str, str]]) -> str:
    """The digest by which a repeated request shows that it has the credentials and the secrets of the first."""
    lines = []
    for name, value in headers.items():
        if name == "cookie":
            cookies = (it.strip() for it in value.split(";"))
            lines += [f"cookie:{it}" for it in cookies if not it.startswith(_PASSING_COOKIES)]
        elif _IDENTIFYING.search(name) and not _NOT_IDENTIFYING.search(name):
            lines.append(f"{name}:{value}")
    is_basic = any("authorization:basic " in line.lower() for line in lines)
    is_guessable = is_basic or any(len(text) < _GUESSABLE_BYTES for _, text in secrets)
    lines += [f"{name}={text}" for name, text in secrets]
    if not lines:
        return ""
    material = "\n".join(sorted(lines)).encode(errors="replace")
    derived = pbkdf2_hmac("sha256", material, salt.encode(errors="replace"), _SLOW_ROUNDS if is_guessable else 1, 16)
    return urlsafe_b64encode(derived).decode().rstrip("=")


def id_of(user: object) -> str | None:
    """The id of what an authentication has left as its user, or `None` if that is anonymous or has no known id."""
    if isinstance(user, str | int | UUID):
        return None if isinstance(user, bool) else str(user) or None
    if not getattr(user, "is_authenticated", True):
        return None
    # Flask-Login's users have this method.
    if callable(get_id := getattr(user, "get_id", None)):
        return id_of(get_id())
    for name in ("pk", "id", "sub", "user_id", "username"):
        value = user.get(name) if isinstance(user, Mapping) else getattr(user, name, None)
        if isinstance(value, str | int | UUID):
            return id_of(value)
    return None
