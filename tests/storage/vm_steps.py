"""Measures a query without a clock."""

from collections.abc import Callable
from typing import Any

import tessera


def steps(store: tessera.Tessera, query: Callable[[], Any]) -> int:
    """Return the number of SQLite VM steps that a query takes."""
    query()  # opens a reader
    (reader,) = store._transport._engine._readers._idle
    counted = [0]

    def count() -> bool:
        counted[0] += 1
        return False

    reader.connection.set_progress_handler(count, 1)
    query()
    reader.connection.set_progress_handler(None)
    return counted[0]
