"""Encrypts a reply so that only a repeat of its request can read it.

The encryption key derives from the `Idempotency-Key`, the query and the request's secrets, none of which is stored.
The runtime and the other library do the same. `libraries/secret-cases.json` tests all three.
"""

import json
import os
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from hashlib import pbkdf2_hmac
from typing import Any

_NONCE_BYTES = 12
# A secret whose JSON is shorter may have been chosen by a person.
_GUESSABLE_BYTES = 26
# Slows down the guessing of such a secret by someone who has the database and the `Idempotency-Key`.
_SLOW_ROUNDS = 20_000


class ReplyCipher:
    """Encrypts and decrypts the reply to one request.

    It imports `cryptography` when it needs it, so that commands and services without such requests do not load it.
    """

    def __init__(self, operation: str, key: str, query: str, secrets: Sequence[tuple[str, str]]) -> None:
        """`secrets` are those of the path and the body, each as its name and its JSON."""
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        lines = "\n".join(sorted(f"{name}={text}" for name, text in secrets))
        # A key may be quoted, and is the same key then.
        password = "\n".join((re.sub(r'["\\\s]', "", key), query, lines)).encode(errors="replace")
        rounds = _SLOW_ROUNDS if any(len(text) < _GUESSABLE_BYTES for _, text in secrets) else 1
        self._aead = AESGCM(pbkdf2_hmac("sha256", password, operation.encode(), rounds))

    def encrypt(self, reply: Mapping[str, Any]) -> str:
        """Returns the nonce, the ciphertext and the tag, in base64."""
        nonce = os.urandom(_NONCE_BYTES)
        plaintext = json.dumps(reply, ensure_ascii=False, separators=(",", ":")).encode()
        return b64encode(nonce + self._aead.encrypt(nonce, plaintext, None)).decode()

    def decrypt(self, encrypted: str) -> Any:
        """Returns `None` for the reply to another request."""
        from cryptography.exceptions import InvalidTag

        data = b64decode(encrypted)
        try:
            return json.loads(self._aead.decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], None))
        except InvalidTag:
            return None
