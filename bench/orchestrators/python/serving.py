"""A minimal ASGI application, which takes orders."""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable
from typing import Any

import uvicorn

from steps import Step

Message = dict[str, Any]


def serve(take: Step) -> None:
    """Answers a posted order with 202 once `take` has returned, and any other request with 200."""

    async def app(
        scope: Message, receive: Callable[[], Awaitable[Message]], send: Callable[[Message], Awaitable[None]]
    ) -> None:
        status = 200
        if scope["method"] == "POST":
            parts = [await receive()]
            while parts[-1].get("more_body"):
                parts.append(await receive())
            await asyncio.to_thread(take, json.loads(b"".join(part["body"] for part in parts)))
            status = 202
        await send({"type": "http.response.start", "status": status, "headers": [(b"content-length", b"0")]})
        await send({"type": "http.response.body"})

    # The clients keep their connections between phases.
    uvicorn.run(app, port=int(os.environ["PORT"]), lifespan="off", log_level="warning", timeout_keep_alive=120)
