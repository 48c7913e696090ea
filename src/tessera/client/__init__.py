"""Synchronous and asynchronous HTTP clients for a running Tessera service."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tessera.client.synchronous import Client

if TYPE_CHECKING:
    from tessera.client.asynchronous import AsyncClient, AsyncTessera

__all__ = ["AsyncClient", "AsyncTessera", "Client"]


def __getattr__(name: str) -> Any:
    """Import the async classes on first use, so that CLI commands do not load them."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from tessera.client import asynchronous

    return getattr(asynchronous, name)
