"""The API key with which the user signs in to a swarm's web UI. It is renewed before it expires."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.atomic_write import atomic_write
from tessera.core.errors import Unauthorized
from tessera.core.limits import DAY_SECONDS, LABEL_CHARS_MAX, SECOND_US
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.swarm.git.checkout import Checkout

FILE: Final = "key"
RENEW_DAYS: Final = 7  # before expiry. The old key stays valid until then, so its sessions continue.


def renew(store: Tessera, checkout: Checkout, now_us: int) -> bool:
    """Write a new key to the file, unless its key is valid for long enough. Return True if it was renewed."""
    path = checkout.control_path(FILE)
    expiry = path.with_suffix(".expires")
    with suppress(OSError, ValueError, Unauthorized):
        store.as_key(path.read_text()).queues()
        if int(expiry.read_text()) > now_us + RENEW_DAYS * DAY_SECONDS * SECOND_US:
            return False
    issued = store.issue_key(name=_label(checkout), scopes=["admin"])
    with atomic_write(path) as file:
        file.write(issued.key.encode())
    expiry.write_text(str(instant_us(issued.grant.expires_at)))
    return True


def revoke_all(store: Tessera, checkout: Checkout) -> None:
    """Revoke all keys that were issued for this checkout."""
    issued = store.keys()
    for key in issued:
        if key.name == _label(checkout) and key.revoked_at is None:
            store.revoke_key(key.key_id)


def _label(checkout: Checkout) -> str:
    return f"tessera up in {checkout.root}"[-LABEL_CHARS_MAX:]
