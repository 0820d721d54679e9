"""The four steps of the order saga, as in `steps.js`.

Each is a single prepared statement, so it costs one round trip and one commit. Each is idempotent, because DBOS repeats
a step whose result it has not recorded.
"""

import os
import re
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import TypedDict

from psycopg.types.json import Jsonb
from psycopg_pool import ConnectionPool

# As many as a service on the library has.
CONNECTIONS = 16


class Line(TypedDict):
    sku: str
    quantity: int
    unit_price: int


class Order(TypedDict):
    order_id: str
    customer_id: str
    currency: str
    lines: list[Line]


Step = Callable[[Order], None]


def total(order: Order) -> int:
    return order["lines"][0]["quantity"] * order["lines"][0]["unit_price"]


# The service of each step, and the values of its statement.
STEPS: dict[str, tuple[str, Callable[[Order], list[object]]]] = {
    "place": ("orders", lambda it: [it["order_id"], it["customer_id"], it["currency"], total(it), Jsonb(it["lines"])]),
    "charge": ("payments", lambda it: [it["order_id"], it["customer_id"], total(it)]),
    "reserve": ("inventory", lambda it: [it["order_id"], it["lines"][0]["sku"], it["lines"][0]["quantity"]]),
    "confirm": ("orders", lambda it: [it["order_id"]]),
}


@cache
def pool(service: str) -> ConnectionPool:
    """All connections stay open, so that no phase pays for opening one."""
    url = os.environ[f"DATABASE_{service.upper()}"]
    return ConnectionPool(url, min_size=CONNECTIONS, kwargs={"autocommit": True}, open=True)


def local_step(name: str) -> Step:
    """Runs the step's statement in this process. Its placeholders are rewritten from `$1` to psycopg's."""
    service, values = STEPS[name]
    database = pool(service)
    text = re.sub(r"\$(\d)", r"%(\1)s", (Path(__file__).parents[1] / f"statements/{name}.sql").read_text())

    def run(order: Order) -> None:
        with database.connection() as db:
            db.execute(text, {str(number): value for number, value in enumerate(values(order), 1)})

    return run
