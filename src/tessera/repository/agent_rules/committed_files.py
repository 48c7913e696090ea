"""Read the text files of a commit from git, following symbolic links as a checkout would."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from tessera.repository.git.command import Git

FILE_BYTES_MAX: Final = 1_000_000
LINKS_MAX: Final = 20  # on the way to one file
_LINK_MODE: Final = "120000"


class CommittedFiles:
    """The files of one commit. No path leads out of it."""

    def __init__(self, git: Git, commit: str) -> None:
        self._git = git
        self._files: dict[str, str] = {}  # the id of each blob, by its path
        self._links: dict[str, str] = {}
        for entry in git.fields("ls-tree", "-r", "-z", commit):
            details, _, path = entry.partition("\t")
            mode, kind, blob = details.split()
            if kind == "blob":
                (self._links if mode == _LINK_MODE else self._files)[path] = blob

    def paths(self) -> list[str]:
        """Return the paths of all files and links."""
        return [*self._files, *self._links]

    def find(self, path: str) -> str | None:
        """Return the regular file to which a path leads, or None."""
        real = self._resolved(path)
        return real if real in self._files else None

    def below_link(self, path: str) -> Iterator[str]:
        """If `path` is a link to a directory, yield the paths that lead through it."""
        real = self._resolved(path) if path in self._links else None
        if real and real not in self._files:
            inside = (each for each in self.paths() if each.startswith(f"{real}/"))
            yield from (path + each.removeprefix(real) for each in inside)

    def texts(self, paths: Iterable[str]) -> dict[str, str | None]:
        """Read regular files. An oversize one has the value None, and a binary one is empty."""
        blobs = {path: self._files[path] for path in paths}
        if not blobs:
            return {}
        listing = self._git.text("cat-file", "--batch-check", stdin="\n".join(blobs.values()).encode())
        sizes = {line.split()[0]: line.split()[-1] for line in listing.splitlines()}
        small = (blob for blob, size in sizes.items() if size.isdigit() and int(size) <= FILE_BYTES_MAX)
        contents = self._git.blobs(small)
        return {path: _decoded(contents[blob]) if blob in contents else None for path, blob in blobs.items()}

    def _resolved(self, path: str) -> str | None:
        """Return a path without links, or None if it leaves the commit or has a cycle."""
        for _ in range(LINKS_MAX):
            path = posixpath.normpath(path)
            parts = path.split("/")
            if parts[0] in ("", ".."):
                return None
            prefixes = ("/".join(parts[: index + 1]) for index in range(len(parts)))
            link = next((prefix for prefix in prefixes if prefix in self._links), None)
            if link is None:
                return path
            blob = self._links[link]
            target = os.fsdecode(self._git.blobs([blob])[blob])
            path = posixpath.join(posixpath.dirname(link), target) + path.removeprefix(link)
        return None


def _decoded(content: bytes) -> str:
    with suppress(UnicodeError):
        if content.startswith((b"\xff\xfe", b"\xfe\xff")):
            return content.decode("utf-16")
    return "" if b"\0" in content else content.decode("utf-8-sig", errors="replace")
