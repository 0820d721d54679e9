"""The statements of the lean saga, and its settings."""

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from psycopg import Connection

# Whether the services react in the steps of a saga with state, instead of in subscribers.
HAS_STEPS = bool(os.environ.get("LEAN_STEPS"))
# Whether requests share transactions. In a new project they do not.
HAS_BATCH = bool(os.environ.get("LEAN_BATCH"))


def statement(name: str) -> Callable[[Connection[Any], list[object]], object]:
    """Returns a function that executes the statement. Its placeholders are rewritten from `$1` to psycopg's."""
    text = re.sub(r"\$(\d)", r"%(\1)s", Path(f"statements/{name}.sql").read_text())
    return lambda db, values: db.execute(text, {str(number): value for number, value in enumerate(values, 1)})
