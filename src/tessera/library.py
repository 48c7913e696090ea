"""The synchronous, thread-safe Python interface to a store, with one method per operation."""

from tessera.api.tessera import Door, Tessera

__all__ = ["Door", "Tessera"]
