"""The saga as a DBOS workflow.

A workflow starts in this process, since a queue would add polling. With `SERVICE`, the steps of the other two services
are HTTP calls. That is DBOS's fastest layout for three services: a workflow in each would add checkpoints.
"""

import json
import os
from collections import deque
from http.client import HTTPConnection

from dbos import DBOS, SetWorkflowID

from serving import serve
from steps import STEPS, Order, Step, local_step


def remote_step(service: str) -> Step:
    """Posts the order to the service, on a connection that stays open."""
    idle: deque[HTTPConnection] = deque()

    def run(order: Order) -> None:
        try:
            connection = idle.pop()
        except IndexError:
            connection = HTTPConnection("127.0.0.1", int(os.environ[f"PORT_{service.upper()}"]))
        connection.request("POST", "/", json.dumps(order).encode())
        response = connection.getresponse()
        response.read()
        if response.status != 202:
            raise RuntimeError(f"{service} has answered {response.status}")
        idle.append(connection)

    return run


DURABLE_STEPS = [
    DBOS.step(name=name)(local_step(name) if os.environ.get("SERVICE", service) == service else remote_step(service))
    for name, (service, _) in STEPS.items()
]


@DBOS.workflow()
def saga(order: Order) -> None:
    for run in DURABLE_STEPS:
        run(order)


def start(order: Order) -> None:
    """Returns as soon as the workflow is durable, as Restate's ingress does."""
    with SetWorkflowID(order["order_id"]):
        DBOS.start_workflow(saga, order)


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
    serve(start)
