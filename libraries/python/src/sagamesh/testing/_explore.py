"""Runs `meshctl explore` as a test of a whole project."""

import subprocess
from pathlib import Path

from ._server import meshctl


def explore(*arguments: str | Path, project: str | Path | None = None) -> str:
    """Runs every interleaving of some flows on all services, as `meshctl explore` does with these arguments.

    Without a file it explores the demo requests. It returns the report, or fails the test with it.

    Args:
        project: The folder with `mesh.toml`; by default it is found from the working directory.
    """
    # Left to look for the project, `meshctl` would fall back to its example, and that passes.
    start = Path(project or ".").resolve()
    root = next((it for it in [start, *start.parents] if (it / "mesh.toml").is_file()), start)
    command = [meshctl(), "explore", "--project", str(root), *map(str, arguments)]
    ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8")
    if ended.returncode != 0:
        raise AssertionError(f"`meshctl explore` failed:\n{ended.stderr}\n{ended.stdout}")
    return ended.stdout
