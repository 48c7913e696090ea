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

    Socket addresses are limited to about 100 bytes. On Linux, a longer `path` is replaced by a short alias
    under /proc/self/fd that is valid inside the `with` block. On other systems, `path` is yielded unchanged.
    """
    if len(os.fsencode(path)) <= PATH_BYTES_MAX or not os.path.isdir(_DESCRIPTORS):
        yield os.fspath(path)
        return
    parent, name = os.path.split(path)
    directory = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"{_DESCRIPTORS}/{directory}/{name}"
    finally:
        os.close(directory)
