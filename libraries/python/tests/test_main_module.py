"""Handlers in a second file belong to the service that runs as `__main__`."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

SERVICE = """
from sagamesh import Service
from sagamesh.psycopg import Psycopg
{above}
service = Service("shop", Psycopg())
import second
if __name__ == "__main__":
    service.main()
"""
SECOND = """
import {module}
{module}.service.publisher("moved")
"""


def describe(folder: Path, module: str, command: str, above: str = "") -> subprocess.CompletedProcess[str]:
    (folder / "services").mkdir()
    (folder / f"{module.replace('.', '/')}.py").write_text(SERVICE.format(above=above))
    (folder / "second.py").write_text(SECOND.format(module=module))
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    arguments = [sys.executable, *command.split(), "describe"]
    return subprocess.run(arguments, cwd=folder, env=env, capture_output=True, text=True)


@pytest.mark.parametrize(("module", "command"), [("services.hotels", "-m services.hotels"), ("hotels", "hotels.py")])
def test_a_handler_in_a_second_file_is_kept(tmp_path: Path, module: str, command: str) -> None:
    assert list(json.loads(describe(tmp_path, module, command).stdout)["publishers"]) == ["moved"]


def test_a_service_that_is_made_twice_names_the_handlers_that_it_would_lose(tmp_path: Path) -> None:
    ended = describe(tmp_path, "services.hotels", "-m services.hotels", above="import second")
    assert ended.returncode == 1
    assert "shop is made twice, in `__main__` and in `services.hotels`, and would lack moved" in ended.stderr
