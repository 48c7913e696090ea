"""Replace a file so that readers see either the old content or the new, never a part."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from tessera.core.system.disk_writes import fsync


@contextmanager
def atomic_write(path: Path, *, mode: int = 0o600, sync: bool = True) -> Iterator[BinaryIO]:
    """Open a temporary file that replaces `path` when the `with` block ends without an error.

    Args:
        path: The file to write. An existing file keeps its permissions.
        mode: The permissions of a new file, before the umask.
        sync: Flush the content to disk first, so that a power cut cannot leave the file empty.
    """
    temporary = path.with_name(f".{path.name}.tessera-{os.getpid()}")
    temporary.unlink(missing_ok=True)  # left by a killed process that had the same id
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            if path.exists():
                temporary.chmod(stat.S_IMODE(path.stat().st_mode))
            yield file
            if sync:
                file.flush()
                fsync(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def write_atomically(path: Path, content: bytes, *, sync: bool = True) -> None:
    """Replace the file `path` with `content`. See `atomic_write` for its permissions and for `sync`."""
    with atomic_write(path, sync=sync) as file:
        file.write(content)
