"""Bring a store to the schema of a folder of migrations.

python upgrade.py STORE FOLDER
"""

from __future__ import annotations

import sys
from pathlib import Path

from tessera.core.clock_and_chance import real_runtime
from tessera.storage.sqlite.migrate import migrate
from tessera.storage.sqlite.writer import connect


def run(path: str, folder: str) -> None:
    """All the steps that are missing."""
    connection = connect(path)
    try:
        migrate(connection, real_runtime(), Path(folder))
    finally:
        connection.close()


if __name__ == "__main__":
    run(*sys.argv[1:3])
