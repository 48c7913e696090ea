"""Replace the API key in a file with a new one that has the same name and permissions.

    python rotate_key.py FILE

Run it daily, with TESSERA_STORE set. After an interruption the file has a valid key, and a spare one expires.
"""

import fcntl
import os
import sys
import tempfile
from pathlib import Path

import tessera

GRANT = ("name", "queues", "kinds", "effect_classes", "scopes", "workspace_id")


def rotate(store: tessera.Tessera, file: Path) -> None:
    """Issue a key, save it, and only then revoke its predecessor."""
    key_id = store.as_key(file.read_text().strip()).expiring_keys(own=True).caller_key_id
    keys = store.keys()
    (old,) = [key for key in keys if key.key_id == key_id]
    grant = {field: getattr(old, field) for field in GRANT}
    save(file, store.issue_key(**grant).key)
    store.revoke_key(old.key_id)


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
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    path = Path(sys.argv[1]).resolve(strict=True)
    with Path(f"{path}.lock").open("w") as lock, tessera.open() as opened:
        fcntl.flock(lock, fcntl.LOCK_EX)  # two runs could replace the same key
        rotate(opened, path)
