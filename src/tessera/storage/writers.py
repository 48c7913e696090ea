"""Find the processes that keep all others from writing to a store."""

from __future__ import annotations

import os

from tessera.storage.sqlite import lock_holders


def exclusive_writers(url: str) -> frozenset[int]:
    """Return the ids of the processes that hold a store's write lock. Only SQLite on Linux reports any."""
    return lock_holders.holders(os.path.realpath(url.removeprefix("sqlite:///"))).writing
