"""A service on gevent does not start or is not ready, and says why."""

import os
import subprocess
import sys
from pathlib import Path

APPLICATION = """
from sagamesh import Service, wsgi
from sagamesh.psycopg import Psycopg
app = wsgi.application(Service("shop", Psycopg()))
"""
HEALTH_CHECK = """
from gevent import monkey
monkey.patch_all()
from werkzeug.test import Client
from store import app
answer = Client(app).post("/mesh/health/program", json={}, environ_base={"REMOTE_ADDR": "127.0.0.1"})
print(answer.status_code, answer.text)
"""


def run(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    (folder / "store.py").write_text(APPLICATION)
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), "HOME": str(folder)}
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=120)


def test_gunicorn_s_gevent_worker_is_refused_at_the_start(tmp_path: Path) -> None:
    ended = run(tmp_path, "-m", "gunicorn", "store:app", "--worker-class=gevent", "--bind=127.0.0.1:0")
    assert ended.returncode != 0
    assert "shop cannot run on gunicorn's gevent worker" in ended.stderr


def test_another_server_on_gevent_is_not_ready(tmp_path: Path) -> None:
    assert run(tmp_path, "-c", HEALTH_CHECK).stdout.startswith("503 the program cannot run on gevent")
