"""The command line of a service."""

import asyncio
import json
import logging
import os
import sys
from pathlib import Path
from types import FrameType
from typing import Any

from ._address import database_url, for_libpq
from ._database import drive
from ._health import sandbox_trouble
from ._main_module import refuse_lost_handlers
from ._registry import Registry
from ._sandbox import OutsideSandbox, refuse_other_database, sandbox_database
from ._signature import secrets
from .asgi import application


def main(service: Registry[Any], schema: Path | None, app: Any) -> None:
    refuse_lost_handlers(service)
    if file := os.environ.get("MESH_DESCRIPTION"):
        Path(file).write_text(json.dumps(_describe(service)), encoding="utf-8")
        return
    match sys.argv[1:]:
        case ["describe"]:
            print(json.dumps(_describe(service), indent=2))
        case ["migrate"]:
            _migrate(schema)
        case [] | ["serve"]:
            _serve(service, app or application(service))
        case arguments:
            sys.exit(f"{service.name}: {' '.join(arguments)!r} is none of `serve`, `migrate` and `describe`")


def _describe(service: Registry[Any]) -> dict[str, Any]:
    """A sandbox asks for this before it runs the project's `migrate`, which may be a command of another tool."""

    async def examine() -> str | None:
        try:
            return await sandbox_trouble(service.database)
        finally:
            await service.database.close()

    if sandbox_database() and (why := asyncio.run(examine())):
        sys.exit(why)
    return service.describe()


def _migrate(schema: Path | None) -> None:
    if schema is None:
        return
    import psycopg

    try:
        statements = schema.read_text(encoding="utf-8-sig")
        url = for_libpq(os.environ.get("MESH_MIGRATION_DATABASE_URL", "")) or database_url()
        # A tracer replaces the connection's cursors, and its own can fail on a file that holds only a comment.
        with psycopg.connect(url, client_encoding="utf8") as db, psycopg.Cursor(db) as cursor:
            drive(refuse_other_database(db))
            # Replicas start together.
            cursor.execute("select pg_advisory_xact_lock(hashtext('sagamesh migrate'))")
            cursor.execute(statements)
    except OutsideSandbox as error:
        sys.exit(str(error))
    except (OSError, UnicodeError, psycopg.Error) as error:
        sys.exit(f"{schema}: {error}")


def _serve(service: Registry[Any], app: Any) -> None:
    """Serves until SIGTERM, and then finishes the requests in flight."""
    try:
        import uvicorn

        secrets()
    except ImportError:
        sys.exit(f"{service.name}: `main` serves with uvicorn: install sagamesh[server]")
    except ValueError as error:
        sys.exit(f"{service.name}: {error}")
    listen = os.environ.get("MESH_LISTEN", "127.0.0.1:3000")
    host, _, port = listen.rpartition(":")
    if not (host and port.isdecimal()):
        sys.exit(f"{service.name}: MESH_LISTEN is {listen!r}, and must be like 127.0.0.1:3000")

    class Server(uvicorn.Server):
        def handle_exit(self, sig: int, frame: FrameType | None) -> None:
            # Requests that wait for an outcome would otherwise delay the exit.
            service._is_draining = True
            super().handle_exit(sig, frame)

    logging.basicConfig(format="%(levelname)s %(name)s: %(message)s")
    # The sidecar closes an idle connection first, so that it never posts on one that is just being closed.
    options: dict[str, Any] = {"timeout_keep_alive": 120, "log_level": "warning", "access_log": False}
    Server(uvicorn.Config(app, host.strip("[]"), int(port), **options)).run()
