"""Typed events, subscribers, operations and sagas for a service that runs beside `meshctl sidecar`.

The adapters are in `sagamesh.psycopg`, `sagamesh.sqlalchemy` and `sagamesh.django`, the mounts in `sagamesh.fastapi`,
`sagamesh.django` and `sagamesh.asgi`, and the test kit in `sagamesh.testing`.
"""

from ._address import database_url
from ._database import Database
from ._effects import Call, Effects, Envelope, GaveUp, Tx
from ._errors import DeclarationError, Reject, RetryAfter
from ._events import Event, Model, downcast, upcast
from ._flows import Step
from ._handlers import Options
from ._http import Problem, Reply, Request
from ._incoming import Caller, caller
from ._join import Decision, Join
from ._personal import Personal
from ._pool_access import outside_transaction
from ._publisher import Publisher
from ._saga import Saga, step
from ._service import Service

__all__ = [
    "Call",
    "Caller",
    "Database",
    "Decision",
    "DeclarationError",
    "Effects",
    "Envelope",
    "Event",
    "GaveUp",
    "Join",
    "Model",
    "Options",
    "Personal",
    "Problem",
    "Publisher",
    "Reject",
    "Reply",
    "Request",
    "RetryAfter",
    "Saga",
    "Service",
    "Step",
    "Tx",
    "caller",
    "database_url",
    "downcast",
    "outside_transaction",
    "step",
    "upcast",
]
