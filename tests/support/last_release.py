"""The source of the last release, from the repository's history."""

import fcntl
import subprocess
from io import BytesIO
from pathlib import Path
from zipfile import ZipFile

LAST_RELEASE = "a25435c5a8bbebb9dff01a9fb1190556deb46267"  # 0.9.0
ROOT = Path(__file__).parents[2]
UNPACKED = ROOT / "build" / "released"


def released_source(commit: str = LAST_RELEASE) -> Path:
    """Return the directory that contains a release's package. Do not change it.

    All tests share it, so that the release is unpacked and compiled only once.
    """
    directory = UNPACKED / commit[:7]
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "complete").exists():
            _unpack(commit, directory)
            (directory / "complete").touch()
    return directory / "src"


def _unpack(commit: str, directory: Path) -> None:
    command = ["git", "archive", "--format=zip", commit, "src"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    assert archive.returncode == 0, (
        f"{archive.stderr.decode()}In a shallow clone, run `git fetch --unshallow`."
    )
    ZipFile(BytesIO(archive.stdout)).extractall(directory)
