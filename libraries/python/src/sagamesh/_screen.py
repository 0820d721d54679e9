"""Lets only plain statements into a shared transaction."""

import re
from typing import NoReturn

from ._hooks import MustRunAlone
from ._plain import why_not_plain
from ._savepoints import Command, only_command
from ._sql import cached_by_text

# The comment that a tracer appends. It may name the route `/mesh/`, and its characters cannot spell a statement.
_TRACE_COMMENT = re.compile(r" /\*\w+='[\w%./~-]*'(?:,\w+='[\w%./~-]*')*\*/(?=;?\Z)", re.ASCII)
# The library sends this read for a handler, and it leaves nothing to roll back.
_FIND_ROWS = re.compile(r"select mesh\.find_rows\([^()]*\)[ a-z]*")

_why_not_plain = cached_by_text(why_not_plain)


class Screen:
    """Judges what the handlers of one batch are about to send.

    An ORM makes savepoints unasked, as Django does in `get_or_create`. One that is never rolled back changes nothing,
    so none is sent. After a rollback to one, the batch cannot commit.
    """

    def __init__(self) -> None:
        self.refusal: MustRunAlone | None = None
        """It is kept, because the handler may catch it."""
        self.has_sent = False
        """Whether the running handler has sent a statement."""
        self._savepoints: list[str] = []
        self._has_rolled_back = False

    def begin_handler(self) -> None:
        self.has_sent = self._has_rolled_back = False
        self._savepoints.clear()

    def admits(self, text: str) -> bool:
        """Whether to send `text`, which is false for the command of a savepoint. Raises if it is not plain."""
        if "*/" in text:
            text = _TRACE_COMMENT.sub("", text)
        why = _why_not_plain(text)
        if why is None:
            self._check()
            self.has_sent = self.has_sent or not _FIND_ROWS.fullmatch(text)
            return True
        if command := only_command(text):
            self.note(command)
            return False
        self.refuse(f"it has a statement that {why}")

    def note(self, command: Command) -> None:
        """Takes the place of the server for the command of a savepoint."""
        verb, name = command
        if verb == "savepoint":
            self._savepoints.append(name)
        elif name not in self._savepoints:
            self.refuse("it names a savepoint that it has not made")
        elif verb == "rollback":
            self._has_rolled_back = True
        else:
            # As in PostgreSQL, a release also ends the later savepoints.
            while self._savepoints.pop() != name:
                pass

    def end_handler(self) -> None:
        """Call it after a handler has returned."""
        self._check()

    def refuse(self, why: str) -> NoReturn:
        self.refusal = self.refusal or MustRunAlone(why)
        raise self.refusal

    def _check(self) -> None:
        if self.refusal:
            raise self.refusal
        # A handler whose error merely passes through a savepoint does not get here, and keeps its later batches.
        if self._has_rolled_back:
            self.refuse("it goes on after a rollback to a savepoint")
