"""The saga as a DBOS workflow, behind a minimal ASGI application.

A workflow starts in this process, since a queue would add polling. Each step is a single prepared statement, so it
costs one round trip and one commit. Each is idempotent, because DBOS repeats a step whose result it has not recorded.
"""

import asyncio
import json
import os
import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypedDict

import uvicorn
from dbos import DBOS, SetWorkflowID
from psycopg.types.json import Jsonb
from psycopg_pool import ConnectionPool

Message = dict[str, Any]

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


def pool(variable: str) -> ConnectionPool:
    """All connections stay open, so that no phase pays for opening one."""
    return ConnectionPool(os.environ[variable], min_size=CONNECTIONS, kwargs={"autocommit": True}, open=True)


def step(name: str, database: ConnectionPool, values: Callable[[Order], list[object]]) -> Callable[[Order], None]:
    """The statement's placeholders are rewritten from `$1` to psycopg's."""
    text = re.sub(r"\$(\d)", r"%(\1)s", (Path(__file__).parents[1] / f"statements/{name}.sql").read_text())

    @DBOS.step(name=name)
    def run(order: Order) -> None:
        with database.connection() as db:
            db.execute(text, {str(number): value for number, value in enumerate(values(order), 1)})

    return run


def total(order: Order) -> int:
    return order["lines"][0]["quantity"] * order["lines"][0]["unit_price"]


orders, payments, inventory = pool("DATABASE_ORDERS"), pool("DATABASE_PAYMENTS"), pool("DATABASE_INVENTORY")
STEPS = [
    step(
        "place", orders, lambda it: [it["order_id"], it["customer_id"], it["currency"], total(it), Jsonb(it["lines"])]
    ),
    step("charge", payments, lambda it: [it["order_id"], it["customer_id"], total(it)]),
    step("reserve", inventory, lambda it: [it["order_id"], it["lines"][0]["sku"], it["lines"][0]["quantity"]]),
    step("confirm", orders, lambda it: [it["order_id"]]),
]


@DBOS.workflow()
def saga(order: Order) -> None:
    for run in STEPS:
        run(order)


def start(order: Order) -> None:
    with SetWorkflowID(order["order_id"]):
        DBOS.start_workflow(saga, order)


async def app(
    scope: Message, receive: Callable[[], Awaitable[Message]], send: Callable[[Message], Awaitable[None]]
) -> None:
    """Answers 202 as soon as the workflow is durable, as Restate's ingress does."""
    status = 200
    if scope["method"] == "POST":
        parts = [await receive()]
        while parts[-1].get("more_body"):
            parts.append(await receive())
        await asyncio.to_thread(start, json.loads(b"".join(part["body"] for part in parts)))
        status = 202
    await send({"type": "http.response.start", "status": status, "headers": [(b"content-length", b"0")]})
    await send({"type": "http.response.body"})


if __name__ == "__main__":
    DBOS(
        config={
            "name": "saga",
            "system_database_url": os.environ["DATABASE_DBOS"],
            # Every step of every saga is checkpointed through this pool, so it is larger than those of the steps.
            "sys_db_pool_size": 32,
            # The default tests a connection before each use, which costs a round trip.
            "db_engine_kwargs": {"pool_pre_ping": False},
            "log_level": "ERROR",
            "enable_otlp": False,
        }
    )
    DBOS.launch()
    # The load generator keeps its connections between phases.
    uvicorn.run(app, port=int(os.environ["PORT"]), lifespan="off", log_level="warning", timeout_keep_alive=120)
