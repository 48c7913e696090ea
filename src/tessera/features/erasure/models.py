"""Request and response models for erasure."""

from __future__ import annotations

from tessera.core.models import Answer, Model


class EraseOptions(Model, frozen=True, kw_only=True):
    """The fields that every request to erase has."""

    dry_run: bool = False
    """Report what would be erased, and change nothing."""
    purge: bool = True
    """Finish by rewriting a SQLite store's file. In a series of erasures, only the last needs to."""


class Erasure(Answer, frozen=True, kw_only=True):
    """The fields that every response to an erasure has."""

    more: bool = False
    """True if the work is not finished, and needs another request."""
    purged: bool = False
    """True if the erased bytes have left the SQLite file and its log. Always false on other engines."""
    warning: str | None = None
    """Why the SQLite file could not be purged, and what to do."""
