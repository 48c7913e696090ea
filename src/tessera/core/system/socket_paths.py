"""Address a Unix socket whose path exceeds the operating system's limit of about 100 bytes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

PATH_BYTES_MAX: Final = 103  # on macOS; Linux allows 107
_DESCRIPTORS: Final = "/proc/self/fd"


@contextmanager
def socket_address(path: str | os.PathLike[str]) -> Iterator[str]:
    """Yield an address with which to bind or connect to the Unix socket at `path`.

    Socket addresses are limited to about 100 bytes. A longer `path` is replaced by a short alias that is
    valid inside the `with` block: under /proc/self/fd on Linux, and otherwise through a temporary link.
    A bound socket keeps the alias as its name, so do not use the result of its `getsockname`.
    """
    if len(os.fsencode(path)) <= PATH_BYTES_MAX:
        yield os.fspath(path)
        return
    parent, name = os.path.split(path)
    if not os.path.isdir(_DESCRIPTORS):
        import tempfile

        with tempfile.TemporaryDirectory(dir="/tmp") as short:
            os.symlink(os.path.abspath(parent), f"{short}/link")
            yield f"{short}/link/{name}"
        return
    directory = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"{_DESCRIPTORS}/{directory}/{name}"
    finally:
        os.close(directory)
