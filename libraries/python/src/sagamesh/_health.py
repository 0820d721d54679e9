"""Tells the sidecar whether the program can work."""

import asyncio
import logging
from typing import Any

from . import _threads
from ._adapter import Adapter
from ._effects import Emitter
from ._handlers import Cron, Subscriber
from ._http import Response
from ._registry import Registry
from ._saga import SagaStep

_NO_THREADS = "the program has no free thread: restart it, and give a timeout to what its blocking handlers wait for"

log = logging.getLogger("sagamesh")


async def health(service: Registry[Any]) -> Response:
    if not any(map(_has_transaction, service._emitters.values())):
        return Response(204)
    if not isinstance(service.database, Adapter):
        return Response.text(501, f"the library cannot examine the database of {type(service.database).__name__}")
    finding = await service.database._sentinel.examine()
    if finding.trouble:
        return Response.text(503, finding.trouble)
    if finding.owner not in (None, service.name):
        remedy = "give the program the MESH_DATABASE_URL of its sidecar"
        return Response.text(503, f"the database belongs to the service {finding.owner}, not {service.name}: {remedy}")
    return Response(204)


async def stay_silent(service: Registry[Any]) -> Response:
    """Holds a request of the sidecar while no thread is free.

    After any answer the sidecar takes the program for live. After silence it asks for a restart, and spares attempts.
    """
    log.error(_NO_THREADS)
    while True:
        await asyncio.sleep(0.5)
        if service._is_draining or not _threads.are_exhausted():
            return Response.text(503, _NO_THREADS).with_header("retry-after", 1)


def _has_transaction(emitter: Emitter) -> bool:
    match emitter:
        case Cron() | SagaStep(has_transaction=False) | Subscriber(is_call=True, record=None, give_up=None):
            return False
    return True
