"""The key by which a person signs in to a swarm's pages. It is in a file, and is renewed before it
expires.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.atomic_write import atomic_write
from tessera.core.errors import Unauthorized
from tessera.core.limits import DAY_SECONDS, LABEL_CHARS_MAX, SECOND_US
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.swarm.git.repository import Repository

FILE: Final = "key"
RENEW_DAYS: Final = 7  # before its end. The former key counts until then, for whoever has signed in with it.


def renew(store: Tessera, repository: Repository, now_us: int) -> bool:
    """Put a new key into the file, unless the one there counts for long enough. Whether there is a
    new one.
    """
    path = repository.folder(FILE)
    expiry = path.with_suffix(".expires")
    with suppress(OSError, ValueError, Unauthorized):
        store.as_key(path.read_text()).queues()
        if int(expiry.read_text()) > now_us + RENEW_DAYS * DAY_SECONDS * SECOND_US:
            return False
    issued = store.issue_key(name=_label(repository), scopes=["admin"])
    with atomic_write(path) as file:
        file.write(issued.key.encode())
    expiry.write_text(str(instant_us(issued.grant.expires_at)))
    return True


def revoke_all(store: Tessera, repository: Repository) -> None:
    """Let the repository's keys count no more."""
    issued = store.keys()
    for key in issued:
        if key.name == _label(repository) and key.revoked_at is None:
            store.revoke_key(key.key_id)


def _label(repository: Repository) -> str:
    return f"tessera up in {repository.root}"[-LABEL_CHARS_MAX:]
