"""Takes secrets out of the text of a handler's error, and personal values out of its line in the log.

`redaction-cases.json` holds this library, the one in TypeScript and the runtime to the same rules.
"""

import json
import os
import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any
from urllib.parse import quote

_REDACTED = "[redacted]"
_MASKED = "[masked]"
_SECRET_NAME = (
    r"(?:passw(?:or)?d|passphrase|secret|credentials?|authorization|token|(?:api|access|secret|private).?key"
    r"|cv[cv]2?|(?:\b|_)(?:pin|otp|iban|ssn)|(?:card|account).?number)"
)
# The text after the first group of each pattern is redacted.
_SECRETS = [
    re.compile(pattern.replace("NAME", _SECRET_NAME), re.IGNORECASE)
    for pattern in (
        # A refused row, and the parameters of its statement.
        r"(Failing row contains |\[parameters: |\bKey \([^)]*\)=).*",
        # A URL's password.
        r"""(://[^\s/:"']*:)[^\s/"']*(?=@)""",
        # All of a URL after its host, since a key may also be a part of the path.
        r"""(://[^\s/?#"'<>]+[/?#]|\burl: /)[^\s"'<>]*[^\s"'<>).,:;]""",
        r"""([?&][\w.%-]+=)[^\s&"'<>)]+""",
        r"(\bbearer |authorization\W{1,4}basic )[\w.~+/=-]{8,}",
        r"""(NAME\\?["']?\s*[:=]\s*\\?")[^"]+""",
        r"""(NAME\\?["']?\s*[:=]\s*\\?')[^']+""",
        r"""(NAME=)[^\s&"',;)]+""",
        # After a colon, a plain word is the rest of a sentence.
        r"""(NAME["']?(?: provided)?: )[^\s"',;)]*[\d_-][^\s"',;)]*""",
    )
]
_SECRET_VARIABLE = re.compile(r"(?:passw(?:or)?d|passphrase|secret|credentials?|tokens?|key)$", re.IGNORECASE)
_MAIL_ADDRESS = re.compile(r"(?<![\w.+-])[\w.+-]+@(?:[\w-]+\.)+[a-z]{2,}", re.IGNORECASE)
# A value of this length is found even inside a word. A shorter one would turn up there by chance.
_DISTINCTIVE = 8
_TEXT_BYTES_MIN = 2
_DIGITS_MIN = 4


def without_secrets(text: str) -> str:
    """The text without what looks like a credential, and without the values of the process's secret variables."""
    for name, value in os.environ.items():
        if len(value) >= _DISTINCTIVE and not value.startswith("/") and _SECRET_VARIABLE.search(name):
            text = text.replace(value, _REDACTED)
    for pattern in _SECRETS:
        text = pattern.sub(rf"\1{_REDACTED}", text)
    return text


def for_log(text: str, given: Any, key: object = None) -> str:
    """The text without secrets, mail addresses, and the values in the JSON `given` other than `key`."""
    values = (value for value in values_in(given) if value != key)
    return _MAIL_ADDRESS.sub(_MASKED, masked(without_secrets(text), values))


def values_in(data: Any, fields: Collection[str] | None = None) -> Iterator[str]:
    """The values of JSON that could identify somebody: those in `fields` at any depth, or else all."""
    match data:
        case dict():
            for name, value in data.items():
                yield from values_in(value, None if fields is None or name in fields else fields)
        case list():
            for item in data:
                yield from values_in(item, fields)
        case str() if fields is None and len(data.strip().encode(errors="replace")) >= _TEXT_BYTES_MIN:
            yield data
        case int() | float() if fields is None and not isinstance(data, bool) and len(str(data)) >= _DIGITS_MIN:
            yield str(data)


def masked(text: str, values: Iterable[str]) -> str:
    lower = text.lower()
    found = {spelling for value in values for spelling in _spellings(value) if spelling.lower() in lower}
    # A value that is a part of a longer one must not break that one up.
    patterns = [_pattern(it) for it in sorted(found, key=len, reverse=True)]
    return re.sub("|".join(patterns), _MASKED, text, flags=re.IGNORECASE) if patterns else text


def _spellings(value: str) -> list[str]:
    quoted = [repr(value), json.dumps(value), json.dumps(value, ensure_ascii=False)]
    return [value.strip(), quote(value, safe="", errors="replace"), *(it[1:-1] for it in quoted)]


def _pattern(spelling: str) -> str:
    if len(spelling.encode(errors="replace")) >= _DISTINCTIVE:
        return re.escape(spelling)
    word = r"\d" if spelling.isdecimal() else "[a-z]"
    return f"(?<!{word}){re.escape(spelling)}(?!{word})"
