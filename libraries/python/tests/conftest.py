import math
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from importlib.metadata import entry_points
from pathlib import Path

import psycopg
import pytest

from sagamesh.testing import Bed, StartBed, _server

# Without an installation, nothing registers the plugin.
pytest_plugins = [] if entry_points(group="pytest11", name="sagamesh") else ["sagamesh.testing.plugin"]

SCHEMA = "create table item (name text primary key, count integer not null default 0 check (count >= 0))"


@pytest.fixture(scope="session")
def shop_project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    project = tmp_path_factory.mktemp("project")
    (project / "mesh.toml").write_text(
        f'[project]\nname = "tests"\n\n[services.shop]\ncommand = [{sys.executable!r}]\nrelay = true\n'
    )
    return project


@pytest.fixture(scope="session")
def mesh_database(shop_project: Path) -> Iterator[Callable[[str], str]]:
    """One database for all tests, of a service `shop` with the table `item`."""
    with _server.database("shop", shop_project) as url:
        with psycopg.connect(url) as db:
            db.execute(SCHEMA)
        yield lambda _: url


@pytest.fixture(scope="session")
def _reused_url(mesh_database: Callable[[str], str]) -> Iterator[str]:
    with _server.copy(mesh_database("shop")) as url:
        yield url


@pytest.fixture
def start_reused_bed(_reused_url: str) -> Iterator[StartBed]:
    """Like `start_bed`, on one database that is emptied, which costs less than a copy."""
    of_mesh = ("idempotency", "inbox", "outbox", "rebuild", "saga_state", "scheduled")
    tables = ("item", *(f"mesh.{name}" for name in of_mesh))
    with psycopg.connect(_reused_url) as db:
        db.execute("".join(f"delete from {table};" for table in tables))
    with ExitStack() as beds:
        yield lambda service: beds.enter_context(Bed(service, _reused_url))


@pytest.fixture(autouse=True)
def _without_the_settings_of_a_mesh(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("MESH_WEBHOOK_SECRET", "MESH_DESCRIPTION", "MESH_DATABASE_URL", "TESTKIT_PATIENT"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture(autouse=True)
def _without_the_time_limit_of_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stalled machine would otherwise fail any batch. The differential test sets this limit again."""
    monkeypatch.setattr("sagamesh._batch._MEMBER_SECONDS_MAX", math.inf)
