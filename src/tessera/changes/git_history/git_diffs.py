"""Read a diff of any size from git: first the list of its files, then their lines as a stream."""

from __future__ import annotations

import io
import os
from collections.abc import Generator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from tessera.changes.git_history.reader import Reader, Unreadable
from tessera.changes.reviews import diffs
from tessera.changes.reviews.diffs import File, Line

LISTING_BYTES_MAX: Final = 64 << 20  # about 300,000 files
SKIPPED_LINES_MAX: Final = 20_000  # starting git again is faster than reading past more
_LISTINGS_CACHED: Final = 16  # a live page asks again every few seconds


@dataclass(frozen=True)
class GitDiff:
    """The diff between two commits, given by their full ids. The methods block, and raise `Unreadable`.

    A file is named by its index in `files`, so only git's own paths are ever passed to git.
    """

    git: Reader
    old: str
    new: str

    def files(self) -> list[File]:
        """Return every changed file, with git's line counts and without hunks."""
        return [file for _, file in _listing(self)]

    def lines(self, indexes: Sequence[int], timeout: float | None) -> Generator[tuple[int, Line]]:
        """Yield the lines of the files with these ascending indexes, each with its file's index."""
        wanted = set(indexes)
        while wanted:
            with closing(self._lines_from(min(wanted), timeout)) as lines:
                skipped = 0
                for index, line in lines:
                    if index in wanted:
                        yield index, line
                        continue
                    skipped += 1
                    if index > indexes[-1] or skipped > SKIPPED_LINES_MAX:
                        wanted = {later for later in wanted if later > index}
                        break
                else:
                    return

    def patch(self, index: int) -> str:
        """Return all hunks of a file."""
        parts = []
        for _, line in self.lines([index], None):
            if line.kind == "hunk":
                parts.append(f"\n{line.text}")
            elif line.kind == "note":
                parts.append(f"\n\\{line.text}")
            else:
                parts.append(f"\n{line.sign}{line.text}" if line.number else line.text)
        return "".join([*parts, "\n"])[1:]

    def _lines_from(self, first: int, timeout: float | None) -> Generator[tuple[int, Line]]:
        listing = _listing(self)
        sections = (index for index in range(first, len(listing)) for _ in range(listing[index][1].sections))
        options = (*diffs.PATCH_OPTIONS, f"--skip-to={os.fsdecode(listing[first][0])}")
        with self.git.stream("diff-tree", *options, self.old, self.new, timeout=timeout) as output:
            index = first
            with io.TextIOWrapper(output, "utf-8", "backslashreplace", newline="\n") as patch:
                for line in diffs.lines_in(patch, diffs.PIECE_CHARS_MAX):
                    if line.kind == "file":
                        index = next(sections)
                    else:
                        yield index, line


@lru_cache(maxsize=_LISTINGS_CACHED)
def _listing(diff: GitDiff) -> list[tuple[bytes, File]]:
    with diff.git.stream("diff-tree", *diffs.LISTING_OPTIONS, diff.old, diff.new) as output:
        listed = output.read(LISTING_BYTES_MAX)
        if output.read(1):
            raise Unreadable("the change has too many files to list")
    return diffs.parse_listing(listed)
