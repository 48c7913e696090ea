"""Tessera without pyavt, which has no wheels for the newest Python."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import sys
sys.modules["avt"] = None
import tessera.repository.sandbox.inner_terminal, tessera.wake.hooks, tessera.wake.sessions.codex_hook
from tessera.cli.main import main
main()
"""


@pytest.mark.costly
def test_only_wake_run_needs_the_emulator(tmp_path: Path) -> None:
    options = ["--socket", "wake.sock", "--repo", "api", "--harness", "claude"]
    argv = [sys.executable, "-P", "-c", PROGRAM, "wake", "run", *options, "--", "touch", "started"]
    ended = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert ended.returncode != 0
    assert "pip install 'pyavt" in ended.stderr
    assert "Traceback" not in ended.stderr
    assert not (tmp_path / "started").exists()
