"""The oldest and the newest Python that the release supports."""

from __future__ import annotations

import re
import shutil
import subprocess

from release.build import ROOT, UV, git
from tessera.core.file_lock import locked

OLDEST, *_, NEWEST = re.findall(r"Python :: (3\.\d+)", git("show", "HEAD:pyproject.toml"))


def find_python(version: str) -> str:
    """Return the path of an installed Python, or else of the one from conda-forge."""
    find = [UV, "python", "find", "--system", "--no-project", version]
    if found := subprocess.run(find, capture_output=True, text=True, check=False).stdout.strip():
        return found
    assert shutil.which("micromamba"), f"install Python {version} (uv python install {version}) or micromamba"
    prefix = ROOT / ".venv" / f"python{version}"
    with locked(ROOT / ".venv" / "python.lock"):
        if not (prefix / "bin" / "python").exists():
            options = ["--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
            subprocess.run(["micromamba", "create", *options, "-p", prefix, f"python={version}"], check=True)
    return str(prefix / "bin" / "python")
