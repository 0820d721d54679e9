"""Keeps handlers in read committed, which claims and the locks of keys rely on, whatever the application uses."""

import logging
from typing import Any

from ._database import invoke

log = logging.getLogger("sagamesh")


class Isolation:
    """The state of one adapter."""

    def __init__(self) -> None:
        self._of_server: str | None = None
        self._has_warned = False

    def is_too_strict(self, level: str | None) -> bool:
        """Whether a handler's transaction has to leave the level of its connection. The first time, this warns."""
        level = (level or "").lower().replace("_", " ")
        if level not in ("repeatable read", "serializable"):
            return False
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                "your connections use the isolation level %s, but handlers and operations run in read committed: "
                "lock each row that they decide on, as with `select ... for update`",
                level,
            )
        return True

    async def enforce(self, cursor: Any) -> None:
        """Call it first in a transaction of psycopg, with a cursor whose rows are tuples."""
        level = cursor.connection.isolation_level
        if level is None and self._of_server is None:
            await invoke(cursor.execute, "show transaction_isolation", prepare=False)
            (self._of_server,) = await invoke(cursor.fetchone)
        if self.is_too_strict(level.name if level else self._of_server):
            await invoke(cursor.execute, "set transaction isolation level read committed", prepare=False)
