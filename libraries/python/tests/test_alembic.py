"""An older build migrates a database that a later one has migrated, with a real Alembic."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import psycopg
import pytest

import sagamesh
from sagamesh.testing import _server

ENV = """
from alembic import context
from sqlalchemy import create_engine

with create_engine({url!r}).connect() as connection:
    context.configure(connection=connection, version_table="Our versions", transaction_per_migration={apart})
    with context.begin_transaction():
        context.run_migrations()
"""
REVISION = """
from alembic import op

revision, down_revision = {name!r}, {after!r}

def upgrade():
    op.execute("create table {name} ()")
"""


@pytest.fixture
def url(mesh_database: Callable[[str], str]) -> Iterator[str]:
    with _server.copy(mesh_database("shop")) as url:
        yield url


def upgrade(folder: Path, url: str, apart: bool, *revisions: str) -> subprocess.CompletedProcess[str]:
    """Runs a build that has these revisions, as the chart does."""
    build = folder / "-".join(revisions)
    (build / "versions").mkdir(parents=True, exist_ok=True)
    (build / "alembic.ini").write_text("[alembic]\nscript_location = .\n")
    (build / "env.py").write_text(ENV.format(url="postgresql+psycopg://" + url.split("://")[1], apart=apart))
    for name, after in zip(revisions, (None, *revisions), strict=False):
        (build / "versions" / f"{name}.py").write_text(REVISION.format(name=name, after=after))
    program = Path(sagamesh.__file__).with_name("alembic.py").read_text()
    command = [sys.executable, "-c", program, "upgrade", "head"]
    return subprocess.run(command, cwd=build, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("apart", [False, True], ids=["in one transaction", "a transaction for each"])
def test_an_older_build_passes_and_one_with_a_revision_of_its_own_fails(tmp_path: Path, url: str, apart: bool) -> None:
    for build in (("one", "two"), ("one",)):
        ran = upgrade(tmp_path, url, apart, *build)
        assert (ran.returncode, ran.stderr) == (0, "")
    assert "A later build has migrated" in ran.stdout

    diverged = upgrade(tmp_path, url, apart, "one", "other")
    assert diverged.returncode != 0
    assert "Can't locate revision identified by 'two'" in diverged.stdout + diverged.stderr
    with psycopg.connect(url) as db:
        assert db.execute('select version_num from "Our versions"').fetchall() == [("two",)]
