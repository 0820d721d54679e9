"""Tells from a handler's statements whether it may have changed its session, or opened a subtransaction."""

import re
from functools import lru_cache

from ._plain import why_not_plain

# The comment that a tracer appends. It may name the route `/mesh/`, and its characters cannot spell a statement.
_TRACE_COMMENT = re.compile(r" /\*\w+='[\w%./~-]*'(?:,\w+='[\w%./~-]*')*\*/(?=;?\Z)", re.ASCII)
# A longer text usually holds its values, and does not come again.
_CACHED_LENGTH_MAX = 4096


class Statements:
    """What has been sent on a connection since the last `clear`."""

    def __init__(self) -> None:
        self.is_observed = False
        """Whether the adapter reports everything that is sent. Otherwise any handler may have sent anything."""
        self.clear()

    def clear(self) -> None:
        self._has_any = False
        self._has_suspect = False
        self._has_savepoint = False

    def note(self, text: str) -> None:
        text = _TRACE_COMMENT.sub("", text)
        self._has_any = True
        self._has_savepoint |= "savepoint" in text.lower()
        self._has_suspect |= not (_is_plain_cached if len(text) <= _CACHED_LENGTH_MAX else is_plain)(text)

    def note_unknown(self) -> None:
        self._has_suspect = True

    def may_have_changed_session(self, *, is_schema_plain: bool) -> bool:
        """In a schema that is not plain, any statement may call a function or a trigger that changes the session."""
        return not self.is_observed or self._has_suspect or (self._has_any and not is_schema_plain)

    def may_have_opened_subtransaction(self, *, is_schema_plain: bool) -> bool:
        """Code that can change the session unseen can also catch an error, in a block of PL/pgSQL."""
        return self._has_savepoint or self.may_have_changed_session(is_schema_plain=is_schema_plain)


def is_plain(text: str) -> bool:
    """Whether the statement `text` cannot change its session by itself. In doubt it is not plain."""
    return why_not_plain(text) is None


_is_plain_cached = lru_cache(1024)(is_plain)
