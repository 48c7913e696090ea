"""The oldest and the newest Python that the release supports, and the one that the tutorial installs."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from make.programs import conda
from release.build import ROOT, UV, git
from tessera.core.system.file_lock import locked

OLDEST, *_, NEWEST = re.findall(r"Python :: (3\.\d+)", git("show", "HEAD:pyproject.toml"))
TUTORIAL = re.findall(r"--python (3\.\d+)", git("show", "HEAD:docs/tutorials/install.md"))[0]


def find_python(version: str) -> str:
    """Return the path of an installed Python, or else of the one from conda-forge."""
    find = [UV, "python", "find", "--system", "--no-project", version]
    if found := subprocess.run(find, capture_output=True, text=True, check=False).stdout.strip():
        return found
    prefix = ROOT / ".venv" / f"python{version}"
    with locked(ROOT / ".venv" / "python.lock"):
        if not (prefix / "bin" / "python").exists():
            subprocess.run([sys.executable, "-m", "release.pythons", version, prefix], cwd=ROOT, check=True)
    return str(prefix / "bin" / "python")


if __name__ == "__main__":
    conda.install(f"python {sys.argv[1]}.*", Path(sys.argv[2]))
    os._exit(0)  # rattler's threads can crash the interpreter while it shuts down
