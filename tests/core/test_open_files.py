"""A log in a directory that the user cannot enter hides no other open file."""

import subprocess
import sys

import pytest

from tests.support.rights import WITHOUT_ROOTS_RIGHT

PROGRAM = """
import math, os, psutil, tessera
from pathlib import Path
from tessera.core.system.processes import open_stores
from tessera.repository.git import stale_locks
from tessera.wake.sessions import running_programs

here = Path.cwd()
with tessera.open("store.db"), open("index.lock", "w"), open("logs/output", "w"):
    os.chmod("logs", 0)
    assert not os.path.exists("logs/output")
    assert set(open_stores()) == {str(here / "store.db")}
    assert stale_locks.may_be_held(here / "index.lock", math.inf, [])
    assert "index.lock" in running_programs.holders(str(here), [psutil.Process()])
"""


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_stores_and_locks_are_found_beside_an_inaccessible_log(tmp_path):
    logs = tmp_path / "logs"
    logs.mkdir()
    try:
        subprocess.run([*WITHOUT_ROOTS_RIGHT, sys.executable, "-c", PROGRAM], cwd=tmp_path, check=True)
    finally:
        logs.chmod(0o700)
