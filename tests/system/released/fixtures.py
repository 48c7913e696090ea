"""The archives of data that released versions stored. `make.sh` creates them."""

from __future__ import annotations

import os
import tarfile
from contextlib import closing
from pathlib import Path

import psycopg

from tessera.core.names import VERSION
from tests.support import raw_sql

HERE = Path(__file__).parent
VERSIONS = sorted(path.name.removesuffix(".tar.xz") for path in HERE.glob("*.tar.xz"))


def since(first: str) -> list[str]:
    """Select a numbered version and the later ones."""

    def number(version: str) -> list[int]:
        return [int(part) for part in version.split(".")] if "." in version else []

    return [version for version in VERSIONS if number(version) >= number(first)]


def thorough(versions: list[str]) -> list[str]:
    """Select the versions for a slow test. The current version is included only with TESSERA_LONG=1."""
    return [version for version in versions if version != VERSION or os.environ.get("TESSERA_LONG")]


def unpack(path: Path, directory: Path) -> Path:
    """Extract an archive into `directory`, and return the directory."""
    with tarfile.open(path) as archive:
        archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # Python 3.11.4 added filters
        archive.extractall(directory)
    return directory


def load_dump(dump: Path, dsn: str) -> str:
    """Recreate a released version's PostgreSQL store in an empty database, and return its DSN."""
    with psycopg.connect(dsn) as connection:
        connection.execute(dump.read_bytes())
    return dsn


def relocate(released: Path, store: str = "tessera.db") -> None:
    """Update the absolute paths in worktrees and checkpoints to the directory that now holds the data."""
    old = (released / "folder.txt").read_text()
    project = released / "project"
    for path in [*project.rglob("*"), *released.glob("xdg-state/**/*")]:
        if path.is_symlink():
            target = os.readlink(path)
            path.unlink()
            path.symlink_to(target.replace(old, str(released)))
        elif path.is_file() and b"\0" not in (content := path.read_bytes()) and old.encode() in content:
            path.write_bytes(content.replace(old.encode(), bytes(released)))
    with closing(raw_sql.connect(str(project / store))) as connection:
        connection.execute("update progress set checkpoint = replace(checkpoint, ?, ?)", (old, str(released)))
