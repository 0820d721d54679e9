"""Tells the sidecar whether the program can work."""

import asyncio
import logging
from contextlib import suppress
from typing import Any

from . import _greenlets
from ._adapter import Adapter
from ._database import Database, Rollback, run
from ._effects import Emitter
from ._failures import reason
from ._handlers import Cron, Subscriber
from ._http import Response
from ._probe import Probe
from ._registry import Registry
from ._saga import SagaStep
from ._sandbox import CURRENT_DATABASE, REMEDY, OutsideSandbox, refusal_of, sandbox_database
from ._threads import threads
from ._tx import transaction

_NO_THREADS = "the program has no free thread: restart it, and give a timeout to what its blocking handlers wait for"

log = logging.getLogger("sagamesh")


async def health(service: Registry[Any]) -> Response:
    if why := _greenlets.why_unable():
        return Response.text(503, why)
    if not any(map(_has_transaction, service._emitters.values())):
        return Response(204)
    if not isinstance(service.database, Adapter):
        if why := await sandbox_trouble(service.database):
            return Response.text(503, why)
        return Response.text(501, f"the library cannot examine the database of {type(service.database).__name__}")
    finding = await service.database._sentinel.examine()
    if finding.trouble:
        return Response.text(503, finding.trouble)
    if finding.owner not in (None, service.name):
        remedy = "give the program the MESH_DATABASE_URL of its sidecar"
        return Response.text(503, f"the database belongs to the service {finding.owner}, not {service.name}: {remedy}")
    if pool := service.database._pool_use():
        # The sidecar leaves a part of the pool to requests.
        used, most = pool
        return Response(204).with_header("mesh-pool", f"{used}/{most}")
    return Response(204)


async def sandbox_trouble(database: Database[Any]) -> str | None:
    """In a sandbox, connects, and returns the reason why the program must not run there. It needs no table."""
    if not sandbox_database():
        return None
    try:
        if not isinstance(database, Adapter):
            await run(_begin(database), is_async=database.is_async)
            return None
        # The application's hooks around a transaction may need its tables, or a request.
        probe = Probe(database._connect_apart, database._run_apart)
        try:
            return refusal_of(await probe.ask(CURRENT_DATABASE))
        finally:
            await probe.hang_up()
    except OutsideSandbox as error:
        return str(error)
    except Exception as error:
        return f"this is a sandbox, but the program cannot connect to its database ({reason(error)}): {REMEDY}"


async def _begin(database: Database[Any]) -> None:
    with suppress(Rollback):
        async with transaction(database):
            raise Rollback(None)


async def stay_silent(service: Registry[Any]) -> Response:
    """Holds a request of the sidecar while no thread is free.

    After any answer the sidecar takes the program for live. After silence it asks for a restart, and spares attempts.
    """
    log.error(_NO_THREADS)
    while True:
        await asyncio.sleep(0.5)
        if service._is_draining or not threads.are_exhausted():
            return Response.text(503, _NO_THREADS).with_header("retry-after", 1)


def _has_transaction(emitter: Emitter) -> bool:
    match emitter:
        case Cron() | SagaStep(has_transaction=False) | Subscriber(is_call=True, record=None, give_up=None):
            return False
    return True
