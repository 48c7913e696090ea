"""The archives of data that released versions stored. `make.sh` creates them."""

from __future__ import annotations

import os
import tarfile
from pathlib import Path

import psycopg

from tessera.core.names import VERSION

HERE = Path(__file__).parent
VERSIONS = sorted(path.name.removesuffix(".tar.xz") for path in HERE.glob("*.tar.xz"))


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
