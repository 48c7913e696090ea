"""Read the lines that commits add and remove, to recognize a change after its commit was rewritten."""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping, Sequence

from tessera.changes.git_history.reader import OBJECT_ID, Reader

_Line = int  # a hash of a file's name and a line's text, which is negated if the line was removed


def _changed_lines(git: Reader, parents: Mapping[str, Sequence[str]]) -> dict[str, set[_Line]]:
    """Compare each commit in `parents` with its first parent, using one git process."""
    pairs = "".join(" ".join([commit, *others[:1]]) + "\n" for commit, others in parents.items())
    options = ("--stdin", "--root", "--patch", "--unified=0", "--no-renames", "--full-index")
    changes: dict[str, set[_Line]] = {commit: set() for commit in parents}
    for commit, file, line in _parse_patches(git.run("diff-tree", *options, stdin=pairs.encode())):
        value = abs(hash((file, line[1:])))
        changes[commit].add(value if line.startswith("+") else -value)
    return changes


def _parse_patches(patches: bytes) -> Iterator[tuple[str, str, str]]:
    """Yield the commit, the file and each changed line. A mode or a binary content counts as a line."""
    commit = file = blobs = ""
    is_header = False
    for raw in io.BytesIO(patches):
        line = raw.decode("latin-1").rstrip("\n")
        if line.startswith(("+", "-")):
            if not is_header:
                yield commit, file, line
        elif line.startswith("diff "):
            file = line
            is_header = True
        elif line.startswith("@@"):
            is_header = False
        elif line.startswith("index "):
            blobs = line.split()[1]
        elif line.startswith("Binary "):
            for sign, blob in zip("-+", blobs.split(".."), strict=True):
                yield commit, file, sign + blob
        elif line.startswith(("new ", "old ", "deleted ")):
            sign = "+" if line.startswith("new ") else "-"
            yield commit, file, f"{sign}mode {line.split()[-1]}"
        elif OBJECT_ID.fullmatch(line):
            commit = line
