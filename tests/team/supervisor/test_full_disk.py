"""A full disk is named as the problem, and no task fails because of it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

# Runs in its own mount namespace. The state directory has room for the private clone, but for no worktree.
SCRIPT = """
mount -t tmpfs -o size=2m tmpfs "$XDG_STATE_HOME"
exec "$@"
"""


@pytest.mark.external
def test_tasks_wait_until_the_disk_has_room(project: Project, workers: Workers) -> None:
    """`up` explains the problem and fails. The work lands once the small file system is unmounted."""
    project.commit("large.txt", "line\n" * 600_000)
    project.write_config({"command": "true"})
    workers.task("a", "echo one > a.txt")
    Path(project.env["XDG_STATE_HOME"]).mkdir()

    result = subprocess.run(
        ["unshare", "--map-root-user", "--mount", "sh", "-ec", SCRIPT, "sh", *TESSERA, "up", "--drain"],
        cwd=project.path,
        env=project.env,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=120,
        check=False,
    )

    assert result.returncode == 1, result.stdout
    assert "the disk is full" in result.stdout
    assert project.store.task("a").failures == 0
    project.store.edit_tasks(["a"], delay_seconds=0)
    workers.drain()
    assert project.files() == ["README", "a.txt", "large.txt"]
