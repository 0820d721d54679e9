"""The web server and the database pool."""

import os
from contextlib import suppress
from datetime import datetime
from typing import Generic, TypeVar

import uvicorn
from fastapi import Depends, FastAPI, HTTPException, Request
from psycopg_pool import ConnectionPool
from pydantic import BaseModel
from standardwebhooks.webhooks import Webhook, WebhookVerificationError

Data = TypeVar("Data")


class Delivery(BaseModel, Generic[Data]):
    """A request of the sidecar: a CloudEvent, whose `subject` is the key and whose `delivery` is for `mesh.claim`."""

    id: str
    subject: str
    time: datetime
    attempt: int
    delivery: str | None = None
    data: Data


async def verify_signature(request: Request) -> None:
    if not (secrets := os.environ.get("MESH_WEBHOOK_SECRET")):
        return
    # While one secret replaces another, the variable holds both.
    for secret in secrets.split():
        with suppress(WebhookVerificationError, ValueError):
            Webhook(secret).verify(await request.body(), dict(request.headers))
            return
    raise HTTPException(401, "no secret has signed the request, or its timestamp is too far off")


app = FastAPI()
signed = Depends(verify_signature)
# `with pool.connection()` is one transaction, which commits at the end of the block.
pool = ConnectionPool(os.environ["MESH_DATABASE_URL"], max_size=10, check=ConnectionPool.check_connection, open=False)


def serve() -> None:
    """Serves until SIGTERM, then finishes the requests in flight."""
    host, port = os.environ.get("MESH_LISTEN", "127.0.0.1:3000").rsplit(":", 1)
    with pool:
        uvicorn.run(app, host=host.strip("[]"), port=int(port), access_log=False)
