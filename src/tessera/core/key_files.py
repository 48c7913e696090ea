"""Track the files from which the running command has read an API key, so that a sandbox can hide them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_in_use: Final[list[str]] = []


@contextmanager
def using(path: str) -> Iterator[None]:
    """Register `path` as an API key file for the duration of the `with` block.

    Sandboxes hide the registered files from agents. The registration is visible to all threads.
    """
    _in_use.append(path)
    try:
        yield
    finally:
        _in_use.remove(path)


def in_use() -> list[str]:
    """Return the paths of the API key files in use, from `--key-file` and TESSERA_KEY_FILE."""
    return [path for path in (*_in_use, os.environ.get("TESSERA_KEY_FILE")) if path]
