"""Create repositories for gita's registry."""

from __future__ import annotations

import subprocess
from pathlib import Path


def git_repository(path: Path, *options: str) -> Path:
    subprocess.run(["git", "init", "-q", *options, str(path)], check=True)
    return path
