"""Replace the API key in a file with a new one that has the same name and permissions.

    python rotate_key.py NAME FILE

Run it daily, with TESSERA_STORE set. It revokes every other key called NAME, so give each file its own name.
It is safe to run again after an interruption.
"""

import fcntl
import os
import sys
import tempfile
from pathlib import Path

import tessera

GRANT = ("queues", "kinds", "effect_classes", "scopes", "workspace_id")


def rotate(store: tessera.Tessera, name: str, file: Path) -> None:
    """Issue a key, save it, and only then revoke its predecessors."""
    keys = store.keys()
    old = [key for key in keys if key.name == name and not key.revoked_at]
    if not old:
        sys.exit(f"no key is called {name}: create it with `tessera keys issue --name {name}`")
    grant = {field: getattr(old[-1], field) for field in GRANT}
    save(file, store.issue_key(name=name, **grant).key)
    for key in old:
        store.revoke_key(key.key_id)


def save(file: Path, secret: str) -> None:
    """Replace a file atomically and durably, and keep its owner and mode."""
    status = file.stat()
    with tempfile.NamedTemporaryFile(dir=file.parent, buffering=0, delete=False) as new:
        os.chown(new.name, status.st_uid, status.st_gid)
        Path(new.name).chmod(status.st_mode)
        new.write(secret.encode())
        os.fsync(new.fileno())
    Path(new.name).replace(file)
    directory = os.open(file.parent, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    path = Path(sys.argv[2]).resolve(strict=True)
    with Path(f"{path}.lock").open("w") as lock, tessera.open() as opened:
        fcntl.flock(lock, fcntl.LOCK_EX)  # two runs could revoke each other's keys
        rotate(opened, sys.argv[1], path)
