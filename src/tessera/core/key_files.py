"""Files with API keys: read them again after a rotation, and track them so that a sandbox can hide them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tessera.core.limits import KEY_FILE_BYTES_MAX
from tessera.core.text import text_decoding

_in_use: Final[list[str]] = []


class FileKey(str):
    """An API key that knows its file, from which a store reads a new key when this one is rejected."""

    __slots__ = ("path",)
    path: str


def read(path: str) -> FileKey:
    """Return the key in a file. Raise `OSError` or `NotText` if it cannot be read."""
    with open(path, "rb") as file:
        key = FileKey(text_decoding.read(file, KEY_FILE_BYTES_MAX).strip())
    key.path = os.path.abspath(path)
    return key


def read_again(path: str) -> str:
    """Return the current key in a file, or an empty string if it cannot be read again, as with a pipe."""
    try:
        return read(path) if os.path.isfile(path) else ""
    except (OSError, text_decoding.NotText):
        return ""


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
