"""Importing this module puts the programs that `make test-tools` installed first on PATH."""

from __future__ import annotations

import os
from pathlib import Path

LINKS = str(Path(__file__).parents[2] / ".venv" / "programs")

if LINKS not in os.get_exec_path():
    os.environ["PATH"] = os.pathsep.join([LINKS, *os.get_exec_path()])
