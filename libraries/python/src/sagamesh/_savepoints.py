"""Drops the effects of a savepoint that is rolled back, by following the statements of the transaction."""

from itertools import groupby, takewhile
from typing import Any

from ._sql import cached_by_text, tokens

Command = tuple[str, str]
"""`savepoint`, `release` or `rollback`, and the savepoint's name."""

_BEFORE_NAME = ("savepoint", "release", "release savepoint", "rollback to", "rollback to savepoint")


class Savepoints:
    """The open savepoints of one handler, and the number of its effects at each."""

    def __init__(self, effects: list[Any]) -> None:
        self._effects = effects
        self._open: list[tuple[str, int]] = []
        # A text of several statements that has failed may have made these.
        self._perhaps_open: dict[str, int] = {}

    def sending(self, text: str) -> None:
        """Call it before `text` is sent. Its leading commands hold even if a statement after them fails."""
        early, late = _split(text)
        self.apply(*early)
        self._perhaps_open.update((name, len(self._effects)) for verb, name in late if verb == "savepoint")

    def succeeded(self, text: str) -> None:
        self.apply(*_split(text)[1])

    def apply(self, *commands: Command) -> None:
        for verb, name in commands:
            if verb == "savepoint":
                self._open.append((name, len(self._effects)))
                continue
            if name not in dict(self._open):
                self._open.append((name, self._perhaps_open.get(name, len(self._effects))))
            # As in PostgreSQL, a name means its latest savepoint, and the command ends those after it.
            while self._open[-1][0] != name:
                self._open.pop()
            if verb == "release":
                self._open.pop()
            else:
                del self._effects[self._open[-1][1] :]


def only_command(text: str) -> Command | None:
    """The command of a savepoint, if `text` is nothing else."""
    words = list(tokens(text))
    if words[-1:] == [";"]:
        words.pop()
    return _command(words) if " ".join(words[:-1]) in _BEFORE_NAME else None


@cached_by_text
def _split(text: str) -> tuple[list[Command], list[Command]]:
    """The commands before the first other statement, if there is one, and the rest."""
    lower = text.lower()
    if not ("savepoint" in lower or "release" in lower or "rollback" in lower):
        return [], []
    statements = [_command(list(words)) for is_end, words in groupby(tokens(text), ";".__eq__) if not is_end]
    leading = 0 if all(statements) else len(list(takewhile(bool, statements)))
    commands = list(filter(None, statements))
    return commands[:leading], commands[leading:]


def _command(words: list[str]) -> Command | None:
    verb = words[0]
    name = words[-1]
    if len(words) > 1 and (verb in ("savepoint", "release") or (verb == "rollback" and "to" in words)):
        return verb, name[1:-1].replace('""', '"') if name.startswith('"') else name
    return None
