"""Apply a directory of migrations to a store.

python upgrade.py STORE DIRECTORY
"""

from __future__ import annotations

import sys
from pathlib import Path

from tessera.core.runtime import real_runtime
from tessera.storage.sqlite.migrate import migrate
from tessera.storage.sqlite.writer import connect


def run(path: str, directory: str) -> None:
    """Apply the pending migrations."""
    connection = connect(path)
    try:
        migrate(connection, real_runtime(), Path(directory))
    finally:
        connection.close()


if __name__ == "__main__":
    run(*sys.argv[1:3])
