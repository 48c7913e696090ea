"""`make agents` repeats scenarios and reports how often each failed."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]


def test_many_times(tmp_path: Path) -> None:
    """A test that fails on its second run is counted, and fails the whole run."""
    mark = tmp_path / "ran"
    scene = tmp_path / "test_scene.py"
    scene.write_text(f"""\
from pathlib import Path

def test_first_time_only():
    Path({str(mark)!r}).open("x").close()

def test_always():
    pass
""")
    words = ["--times", "2", "--processes", "0", "--tmux", "", str(scene)]
    ran = subprocess.run(
        [sys.executable, "-m", "interop.agents", *words],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 1, ran.stdout + ran.stderr
    told = re.findall(r"test_(\w+) +(\d) +(\d)", ran.stdout)
    assert told == [("always", "2", "0"), ("first_time_only", "2", "1")]
