"""Record and look up the URL at which this user's `tessera serve` is serving a store.

The service writes its URL to a file, and holds a lock on that file while it runs. An unlocked file is stale
and is ignored. Another program may be using that port by now, and must not be sent the user's sign-in link.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tessera.core.locations.store_urls import is_d1, is_database


@contextmanager
def published(store: str, url: str) -> Iterator[None]:
    """Advertise `url` as the address of the service for `store`, until the `with` block ends.

    Other processes look up the URL with `find`. Nothing is recorded if the state directory is not writable.
    """
    with ExitStack() as stack:
        with suppress(OSError, RuntimeError):
            path = _directory() / f"{_name(store)}.{os.getpid()}"
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            file = stack.enter_context(path.open("w"))
            stack.callback(path.unlink, missing_ok=True)
            fcntl.flock(file, fcntl.LOCK_EX)
            file.write(url)
            file.flush()
        yield


def find(store: str) -> str | None:
    """Return the URL of a running service for the store, or None."""
    for path in sorted(_directory().glob(f"{_name(store)}.*")):
        with suppress(OSError), path.open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return file.read() or None
    return None


def _directory() -> Path:
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "tessera", "services")


def _name(store: str) -> str:
    identity = store if is_database(store) or is_d1(store) else os.path.realpath(store)
    return hashlib.sha256(os.fsencode(identity)).hexdigest()
