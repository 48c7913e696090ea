"""On Windows, simulated here, the HTTP clients work and everything else points to WSL 2."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.platforms import simulating

pytestmark = pytest.mark.usefixtures("new_interpreters")


def run(directory: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-W", "error", *arguments]
    env = os.environ | simulating("win32")
    return subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, timeout=300)


@pytest.mark.costly
def test_only_the_clients_work(tmp_path: Path, owner, service, key) -> None:
    result = run(tmp_path, Path(__file__).with_name("windows_program.py"), service.url, key)

    assert result.returncode == 0, result.stderr
    assert owner.task("a").state == "done"
    assert list(tmp_path.iterdir()) == []


def test_the_command_names_wsl(tmp_path: Path) -> None:
    result = run(tmp_path, "-m", "tessera", "status")

    (line,) = result.stderr.splitlines()
    assert result.returncode == 1
    assert line.startswith("error: the `tessera` command does not run on Windows. Install Tessera in WSL 2")
