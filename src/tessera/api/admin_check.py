"""Check whether a `Tessera` instance was opened with admin permission."""

from __future__ import annotations

from tessera.api.tessera import Tessera
from tessera.core.errors import Forbidden, ScopeDenied


def is_admin(store: Tessera) -> bool:
    """Return True if `store` was opened with admin permission, which is tested by listing API keys."""
    try:
        store.keys_page(limit=1)
    except (Forbidden, ScopeDenied):
        return False
    return True
