"""Finds secrets by the names and the types of their fields, and keeps them out of the database.

The runtime and the other library have the same rules. `libraries/secret-cases.json` tests all three.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from functools import lru_cache
from typing import Any

from ._errors import DeclarationError
from ._http import Problem
from ._parts import Part, parts_of

REDACTED = "redacted"
BODY = "mesh.body"

_PASSWORD = re.compile(r"(password|passwd|passphrase|pwd)(hash|digest)?$")
_SECRET_PART = re.compile(
    r"passw|passphrase|passcode|passport|pwd|secret|credential|authori[sz]ation|csrf|xsrf|cvv|cvc|mnemonic"
    r"|(api|access|private|session|signing|encryption)key|seedphrase|securityanswer|socialsecurity"
    r"|(access|auth|backup|mfa|pin|recovery|reset|security|sort|verification)code"
    r"|(account|card|routing)number|(credit|debit)card|bankaccount"
)
# Short terms count only as words, which leaves out `shipping`, `discard` and `max_tokens`.
_SECRET_WORD = re.compile(r"(token|otp)(hash|digest)?\b|\b(auth|cards?|cookies?|ibans?|jwt|pan|pass|pins?|pw|ssn)\b")
# The last word of a field that only describes a secret, such as `password_changed_at`.
_DESCRIBING = re.compile(r"\b(amount|at|balance|brand|count|id|method|on|state|status|type) *$")
_SECRET_ID = re.compile(r"(national|secret|tax)id$")
_WORD_BREAK = re.compile(r"(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z]{2})|[^a-zA-Z]+")
_NOT_STORED = Problem.conflict("the request was done, and its reply was not stored because it held a secret")


@dataclass(frozen=True)
class Secrets:
    """The declarations that add to the names which are secret by themselves, or take from them."""

    personal: Sequence[str] = ()
    secret: Sequence[str] = ()

    def __post_init__(self) -> None:
        if isinstance(self.personal, str) or isinstance(self.secret, str):
            raise DeclarationError("`personal` and `secret` are lists of names: add the brackets")

    def is_secret(self, name: str) -> bool:
        return name in self.secret or _is_named_so(name, name in self.personal)

    def redact(self, value: Any) -> list[tuple[str, str]]:
        """Replaces the secret fields at any depth, and returns the name and JSON of each. A null or a flag stays."""
        removed = []
        if isinstance(value, dict):
            for name, it in value.items():
                if self.is_secret(name) and not isinstance(it, bool | None):
                    removed.append((name, exact_json(it)))
                    value[name] = REDACTED
                elif isinstance(it, dict | list):
                    removed += self.redact(it)
        elif isinstance(value, list):
            removed = [secret for it in value for secret in self.redact(it)]
        return removed

    def is_in(self, value: Any, *, is_secret: bool = False) -> bool:
        """Whether a secret field has text in it. A number or a flag, such as a count of tokens, gives nothing away."""
        if isinstance(value, dict):
            return any(self.is_in(it, is_secret=is_secret or self.is_secret(name)) for name, it in value.items())
        if isinstance(value, list):
            return any(self.is_in(it, is_secret=is_secret) for it in value)
        return is_secret and isinstance(value, str) and value != ""

    def reply_to_store(self, reply: Mapping[str, Any]) -> Mapping[str, Any]:
        """Recovery cannot encrypt a reply, so it drops one with a secret. A repeat can still await the outcome."""
        if not self.is_in(reply.get("body")):
            return reply
        awaiting = {"awaiting": reply["awaiting"]} if "awaiting" in reply else {}
        return {"status": _NOT_STORED.status.value, "body": _NOT_STORED.document(), **awaiting}


@lru_cache(maxsize=4096)
def _is_named_so(name: str, is_personal: bool) -> bool:
    """A personal field is kept for its pseudonym, unless it is a password."""
    letters = re.sub("[^a-zA-Z]", "", name).lower()
    if is_personal:
        return _PASSWORD.search(letters) is not None
    words = _WORD_BREAK.sub(" ", name).lower()
    has_term = _SECRET_PART.search(letters) or _SECRET_WORD.search(words)
    return bool((has_term and not _DESCRIBING.search(words)) or _SECRET_ID.search(letters))


def secret_fields(annotation: Any, own_name: str) -> list[str]:
    """Each name by which a client may send a field of a secret type. A secret in no field makes `own_name` one."""
    secrets = [it for it in parts_of(annotation) if _has_secret_type(it)]
    return sorted({name for it in secrets for name in ((it.path[-1], *it.other_names) if it.path else (own_name,))})


def _has_secret_type(part: Part) -> bool:
    """`SecretStr`, `SecretBytes` and `Secret[T]` show in a schema only by the function that masks them."""
    function = part.schema.get("function")
    is_of_pydantic = getattr(function, "__module__", None) == "pydantic.types"
    return is_of_pydantic and "secret" in getattr(function, "__qualname__", "").lower()


def exact_json(value: Any) -> str:
    """JSON in which a `Decimal` keeps its digits."""
    if isinstance(value, dict):
        return "{" + ",".join(f"{json.dumps(name)}:{exact_json(it)}" for name, it in sorted(value.items())) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(exact_json, value)) + "]"
    return str(value) if isinstance(value, Decimal) else json.dumps(value)
