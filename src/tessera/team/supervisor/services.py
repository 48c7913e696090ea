"""The API key with which the user signs in to a team's web UI. It is renewed before it expires.

This is an admin key, so it is stored outside the repository, in Tessera's state directory. The checkout has
only a symbolic link to the key, `.tessera/key`, so copying the repository does not copy the secret.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.errors import Unauthorized
from tessera.core.limits import DAY_SECONDS, LABEL_CHARS_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.atomic_write import atomic_write
from tessera.core.times.timestamps import instant_us
from tessera.library import Tessera
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import CONTROL_DIRECTORY, Checkout

FILE: Final = "key"
RENEW_DAYS: Final = 7  # before expiry. The old key stays valid until then, so its sessions continue.


def renew(store: Tessera, checkout: Checkout, runtime: Runtime) -> bool:
    """Issue and save a new API key for the web UI if needed. Return True if a key was issued.

    A new key is needed if the saved one is missing, is invalid or expires within 7 days.
    """
    path = state_directory.ensure(checkout, runtime) / FILE
    now_us = runtime.now_us()
    _link(checkout, path)
    expiry = path.with_suffix(".expires")
    with suppress(OSError, ValueError, Unauthorized):
        store.as_key(path.read_text()).queues()
        if int(expiry.read_text()) > now_us + RENEW_DAYS * DAY_SECONDS * SECOND_US:
            return False
    issued = store.issue_key(name=_label(checkout), scopes=["admin", "store"])
    with atomic_write(path) as file:
        file.write(issued.key.encode())
    expiry.write_text(str(instant_us(issued.grant.expires_at)))
    return True


def shown_path(checkout: Checkout, runtime: Runtime) -> Path:
    """Return the path of the web UI's key file, in the form to show to the user."""
    link = Path(CONTROL_DIRECTORY, FILE)
    return link if (checkout.root / link).exists() else state_directory.ensure(checkout, runtime) / FILE


def exists(checkout: Checkout) -> bool:
    """Return True if `tessera up` has saved a web UI key file for `checkout`."""
    directories = (state_directory.find(checkout), checkout.root / CONTROL_DIRECTORY)
    return any((directory / FILE).exists() for directory in directories if directory)


def revoke_all(store: Tessera, checkout: Checkout) -> None:
    """Revoke all web UI keys that were issued for this checkout."""
    issued = store.keys()
    for key in issued:
        if key.name == _label(checkout) and key.revoked_at is None:
            store.revoke_key(key.key_id)


def _link(checkout: Checkout, path: Path) -> None:
    """Make `.tessera/key` in the checkout a symbolic link to the key file `path`.

    Older releases stored the key itself in `.tessera/key`. Such a key is first moved to `path`.
    """
    link = checkout.control_path(FILE)
    if link.is_file() and not link.is_symlink():
        for old in filter(Path.exists, (link.with_suffix(".expires"), link)):
            with atomic_write(path.with_name(old.name)) as file:
                file.write(old.read_bytes())
            old.unlink()
    if link.resolve() != path.resolve():
        link.unlink(missing_ok=True)
        with suppress(OSError):  # the file system has no symbolic links
            link.symlink_to(path)


def _label(checkout: Checkout) -> str:
    return f"tessera up in {checkout.root}"[-LABEL_CHARS_MAX:]
