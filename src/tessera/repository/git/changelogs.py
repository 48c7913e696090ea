"""Resolve the conflicts in a changelog to which both sides have only added entries.

Git's `union` driver would also keep both versions of an edited line, drop a line with which two entries end,
and put a new entry under a release that does not have it.
"""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files
from tessera.repository.git.command import Git

FILE_BYTES_MAX: Final = 16 << 20
_NAME: Final = re.compile(
    r"(change_?log|changes|history|news|release[-_]?notes)(\.(md|markdown|rst|txt|adoc))?", re.I
)
_CONFLICT: Final = re.compile(
    rb"^<{7} ours\r?\n(.*?)^\|{7} base\r?\n.*?^={7}\r?\n(.*?)^>{7} theirs\r?\n", re.M | re.S
)
_HEADING: Final = re.compile(rb"^([#=]+ .*\n|\S.*\n[-=~^*+]{3,}\r?\n)", re.M)
_MARKER: Final = re.compile(rb"[<|=>]{9}")
_RELEASE: Final = re.compile(rb"\d+\.\d+")


def is_changelog(path: str) -> bool:
    """Return True if a file has one of the conventional names of a changelog."""
    return bool(_NAME.fullmatch(path.rpartition("/")[2]))


def resolve(git: Git, root: Path, name: str) -> bool:
    """Try to resolve and stage a conflicting file of the worktree `root`. Return True if that worked."""
    path = f":(literal){name}"
    # The index has three versions of a conflicting file: 1 is the base, 2 is ours and 3 is theirs.
    if not (
        is_changelog(name)
        and git.fields("check-attr", "-z", "merge", "--", name)[-1] == "unspecified"
        and git.succeeds("checkout", "--conflict=diff3", "--", path)
        and (text := untrusted_files.read(root, name, FILE_BYTES_MAX))
        and not text.startswith(b"#!")
        and (merged := _merged(text, *(_lines_of(git, f":{stage}:{name}") for stage in (1, 2, 3))))
    ):
        return False
    untrusted_files.write(root, name, merged, mode=(root / name).lstat().st_mode & 0o777)
    git.run("add", "--force", "--", path)
    return True


def _lines_of(git: Git, stage: str) -> Counter[bytes]:
    return _counted(git.run("cat-file", "blob", stage, exit_codes=(0, 128)))  # a new file has no base


def _counted(text: bytes) -> Counter[bytes]:
    """Count the lines with text. A base that git has merged from several commits can have markers."""
    return Counter(line for line in text.splitlines() if line.strip() and not _MARKER.match(line))


def _merged(text: bytes, base: Counter[bytes], ours: Counter[bytes], theirs: Counter[bytes]) -> bytes | None:
    """Replace the conflicts in `text` with both sides. Return None if that would lose or repeat a line."""
    # Old entries conflict too, if the two sides have merged them in a different order.
    old = {line for line in base if theirs[line] == base[line] <= ours[line]}
    merged, *parts = _CONFLICT.split(text)  # for each conflict: our side, their side, and the text after it
    for first, second, rest in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        both = _combined(first, second, old)
        if both is None:
            return None
        merged += both + rest
    counts = _counted(merged)
    for line in base | ours | theirs | counts:
        expected = ours[line] + theirs[line] - base[line]
        if not min(expected, max(ours[line], theirs[line])) <= counts[line] <= expected:
            return None
    return merged if parts else None


def _combined(ours: bytes, theirs: bytes, old: set[bytes]) -> bytes | None:
    """Join two additions, with each entry under its own heading. Return None if that is ambiguous."""
    # Headings alternate with their entries. The entries before the first heading get an empty one.
    sides = [[b"", *_HEADING.split(side)] for side in (ours, theirs)]
    first, second = (dict(zip(side[::2], side[1::2], strict=True)) for side in sides)
    has_repeats = 2 * (len(first) + len(second)) < sum(map(len, sides))
    headings = [*first | second]
    is_ordered = [each for each in headings if each in second] == [*second]
    if has_repeats or not is_ordered or any(map(_RELEASE.search, first.keys() ^ second.keys())):
        return None
    return b"".join(each + _joined(first.get(each, b""), second.get(each, b""), old) for each in headings)


def _joined(first: bytes, second: bytes, old: set[bytes]) -> bytes:
    """Join two lists of entries, without repeating `old` lines or the blank lines around the lists."""
    second = b"".join(line for line in second.splitlines(keepends=True) if line.rstrip(b"\r\n") not in old)
    if not first.strip() or not second.strip() or first == second:
        return max(first, second, key=lambda entries: (len(entries.strip()), len(entries)))
    if not second.lstrip().startswith((b"- ", b"* ")):  # paragraphs need their blank lines
        return first + second
    return first.rstrip(b"\r\n") + (b"\r\n" if first.endswith(b"\r\n") else b"\n") + second.lstrip(b"\r\n")
