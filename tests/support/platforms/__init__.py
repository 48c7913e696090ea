"""Run Python programs on Linux with Tessera's macOS or Windows code paths forced."""

from __future__ import annotations

import os
from pathlib import Path

import tessera


def simulating(platform: str) -> dict[str, str]:
    """Return the variables that make Tessera see "darwin" or "win32", in a process and its descendants."""
    paths = (Path(__file__).parent, Path(tessera.__file__).parents[1])
    return {"SIMULATED_PLATFORM": platform, "PYTHONPATH": os.pathsep.join(map(str, paths))}
