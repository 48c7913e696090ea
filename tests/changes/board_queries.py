"""Run the board's queries without a service."""

from __future__ import annotations

from typing import Any

from tessera.access.grants import OWNER
from tessera.library import Tessera


def read(store: Tessera, operation: Any, request: Any) -> Any:
    """Run one of the web UI's queries as the store's owner."""
    return store._transport._engine.read(operation, OWNER, request)
