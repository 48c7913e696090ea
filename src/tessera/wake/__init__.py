"""Deliver wakes (wake-up prompts), which start a running agent's next turn.

Wakes are stored durably, written to each agent one at a time, and tracked until they are acknowledged. Use
`CoordinationEngineAdapter` to send one, or `Client` for the full protocol. Both need a running `tessera wake
serve`.

This package is independent of the task queue. Its `README.md` describes the modules.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tessera.wake.client import Client, CoordinationEngineAdapter, WakeReceipt, WakeRequest
    from tessera.wake.errors import AmbiguousEndpoint, Unavailable, WakeError

__all__ = [
    "AmbiguousEndpoint", "Client", "CoordinationEngineAdapter", "Unavailable", "WakeError", "WakeReceipt",
    "WakeRequest",
]  # fmt: skip

_MODULES = {
    "AmbiguousEndpoint": "errors", "Client": "client", "CoordinationEngineAdapter": "client",
    "Unavailable": "errors", "WakeError": "errors", "WakeReceipt": "client", "WakeRequest": "client",
}  # fmt: skip


def __getattr__(name: str) -> Any:
    """Import public names lazily, to keep start-up fast."""
    if name not in _MODULES:
        raise AttributeError(name)
    return getattr(import_module(f"tessera.wake.{_MODULES[name]}"), name)
