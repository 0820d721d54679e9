"""A throwaway PostgreSQL from `meshctl dev database`, and copies of its database."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit
from uuid import uuid4


@contextmanager
def database(service: str, project: Path) -> Iterator[str]:
    """The URL of a database with the schema `mesh` and the service's tables."""
    command = [meshctl(), "dev", "database", service]
    with (
        tempfile.TemporaryFile("w+") as errors,
        # It stops when its stdin closes, and so also when the tests are killed.
        subprocess.Popen(command, cwd=project, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors) as server,
    ):
        line = server.stdout.readline() if server.stdout else b""
        if not line:
            server.wait()
            errors.seek(0)
            raise RuntimeError(f"`meshctl dev database {service}` failed in {project}:\n{errors.read()}")
        yield json.loads(line)["url"]


@contextmanager
def copy(url: str) -> Iterator[str]:
    """The URL of a copy of the database, so that each test begins with the same rows."""
    import psycopg
    from psycopg.sql import SQL, Identifier

    parts = urlsplit(url)
    name = f"test_{uuid4().hex}"
    with psycopg.connect(url, dbname="postgres", autocommit=True) as server:
        server.execute(SQL("create database {} template {}").format(Identifier(name), Identifier(parts.path[1:])))
        try:
            yield parts._replace(path=f"/{name}").geturl()
        finally:
            # `with (force)` fails for an ordinary role while autovacuum works in the database. A plain drop ends that.
            server.execute(SQL("alter database {} allow_connections false").format(Identifier(name)))
            clients = "pg_stat_activity where datname = %s and backend_type = 'client backend'"
            server.execute(f"select pg_terminate_backend(pid) from {clients}", [name])
            server.execute(SQL("drop database {}").format(Identifier(name)))


def prepare_database(service: str, url: str) -> None:
    """Lets your application's own tests reach routes that publish, by creating the schema `mesh` in their database.

    The events stay in its outbox, since no sidecar runs.
    """
    variables = {**os.environ, "MESH_DATABASE_URL": url, "MESH_MIGRATION_DATABASE_URL": url}
    command = [meshctl(), "sidecar", service, "migrate"]
    ran = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    if ran.returncode != 0:
        raise RuntimeError(f"`meshctl sidecar {service} migrate` failed:\n{ran.stdout}{ran.stderr}")


def meshctl() -> str:
    beside = shutil.which("meshctl", path=Path(sys.executable).parent)
    if found := os.environ.get("MESHCTL") or beside or shutil.which("meshctl"):
        return found
    raise RuntimeError("the tests need `meshctl`: put it on the PATH, or its path into MESHCTL")
