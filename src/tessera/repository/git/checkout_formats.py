"""Protect what git does not see in the user's files, when an update of their checkout replaces them.

Git compares files after converting them, so it overlooks line endings, most of a mode, and whatever a clean
filter strips, such as a notebook's outputs. Line endings and modes pass on to the new file. Stripped content
cannot, so the update waits until the user agrees to its loss.
"""

from __future__ import annotations

import difflib
import filecmp
import os
import re
import stat
import tempfile
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tessera.changes.problems import REPLACE, Kind
from tessera.repository.blockers import Blocked
from tessera.repository.git.checkout_files import CheckoutFiles, PathChange, Staging, flush, listed
from tessera.repository.git.command import Git, joined
from tessera.repository.git.worktree import mode_and_id

TEXT_BYTES_MAX: Final = 100_000_000  # a larger file is treated as binary
MATCHED_LINES_MAX: Final = 20_000  # a longer file with mixed line endings gets its most frequent one
_REGULAR: Final = ("100644", "100755")
_ANY_BYTES: Final = "latin-1"
_LINE_ENDING: Final = re.compile(r"\r?\n")
_EXPANDED_ID: Final = re.compile(r"\$Id: [0-9a-f]{40,64} \$")


class HiddenContent(Blocked):
    """An update would replace files whose content git does not see in full. `loss` names them."""

    def __init__(self, names: Collection[str], copies: Path) -> None:
        self.loss = (
            f"it would overwrite what git does not see in {listed(names)}, such as a notebook's outputs that"
            " a filter strips"
        )
        super().__init__(
            Kind.HIDDEN_CONTENT,
            f"{self.loss}. Answer `{REPLACE}` to continue: your version is then kept for 30 days in {copies}."
            " Or remove that content yourself.",
        )


class _Conversion(NamedTuple):
    """The attributes that decide how git converts a file."""

    may_strip: bool
    encoding: str


def with_hidden_content(files: CheckoutFiles, objects: Git, changes: Iterable[PathChange]) -> set[str]:
    """Return the files that git could not write again from their `old` entries, apart from line endings.

    Git must already consider them unchanged. `objects` is a repository that has the entries' objects.
    """
    entries = {change.name: change.old for change in changes if _is_regular(files, change.name, change.old)}
    conversions = _conversions(files, entries)
    suspects = {
        name: entry
        for name, entry in entries.items()
        if conversions[name].may_strip and not _is_stored_whole(files.root, name, entry)
    }
    if not suspects:
        return set()
    with tempfile.TemporaryDirectory() as scratch:
        written = files.check_out(suspects, objects, Path(scratch))
        return {
            name
            for name in suspects
            if not _has_same_content(files.root / name, written / name, conversions[name].encoding)
        }


def pass_on(files: CheckoutFiles, changes: Sequence[PathChange], staging: Staging) -> None:
    """Give staged files the line endings and modes of those that they will replace."""
    replaced = [
        change
        for change in changes
        if change.new.startswith(_REGULAR)
        and change.name not in staging.sparse
        and _is_regular(files, change.name, change.old)
    ]
    _pass_on_line_endings(files, replaced, staging)
    for change in replaced:
        _pass_on_mode(files.root / change.name, staging.directory / change.name, change)


def _pass_on_line_endings(files: CheckoutFiles, changes: Sequence[PathChange], staging: Staging) -> None:
    conversions = _conversions(files, [change.name for change in changes])
    spare = files.scratch_directory()
    as_staged: dict[PathChange, Path] = {}
    for number, change in enumerate(changes):
        staged = staging.directory / change.name
        encoding = conversions[change.name].encoding
        original = _text_of(files.root / change.name, encoding)
        text = _text_of(staged, encoding) if original else None
        if original and text and (converted := _with_line_endings(text, original)) != text:
            as_staged[change] = staged.replace(spare / str(number))
            staged.write_bytes(converted.encode(encoding))
    # Where git does see line endings, they are a part of the change.
    for change in staging.differing(list(as_staged)):
        as_staged.pop(change).replace(staging.directory / change.name)
    flush(staging.directory / change.name for change in as_staged)


def _with_line_endings(text: str, original: str) -> str:
    """Return `text` with the line endings of `original`. A new line gets the most frequent one."""
    if "\n" not in original or ("\r" not in text and "\r" not in original):
        return text
    old_endings = _LINE_ENDING.findall(original)
    *lines, rest = _LINE_ENDING.split(text)
    endings = [max("\n", "\r\n", key=old_endings.count)] * len(lines)
    if len(set(old_endings)) > 1 and len(old_endings) <= MATCHED_LINES_MAX:
        matcher = difflib.SequenceMatcher(None, _LINE_ENDING.split(original)[:-1], lines)
        for old, new, count in matcher.get_matching_blocks():
            endings[new : new + count] = old_endings[old : old + count]
    return "".join(line + ending for line, ending in zip(lines, endings, strict=True)) + rest


def _pass_on_mode(original: Path, staged: Path, change: PathChange) -> None:
    status = original.stat()
    mode = status.st_mode & 0o777
    old_mode = change.old.split()[0]
    new_mode = change.new.split()[0]
    if (old_mode, new_mode) == ("100644", "100755"):
        mode |= (mode & 0o444) >> 2  # executable for those who can read it
    elif (old_mode, new_mode) == ("100755", "100644"):
        mode &= ~0o111
    if status.st_gid != staged.stat().st_gid:
        with suppress(PermissionError):
            os.chown(staged, -1, status.st_gid)
    if mode != stat.S_IMODE(staged.stat().st_mode):
        staged.chmod(mode)
        flush([staged])


def _is_regular(files: CheckoutFiles, name: str, entry: str) -> bool:
    return entry.startswith(_REGULAR) and bool(files.stamp(name)) and not (files.root / name).is_symlink()


def _is_stored_whole(root: Path, name: str, entry: str) -> bool:
    blob = entry.split()[1]
    unconverted = mode_and_id(root, name, like=blob)
    return unconverted is not None and unconverted[1] == blob


def _has_same_content(one: Path, other: Path, encoding: str) -> bool:
    """Return True if two files differ at most in line endings, byte order and the ids that git inserts."""
    if filecmp.cmp(one, other, shallow=False):
        return True
    texts = [_text_of(file, encoding) for file in (one, other)]
    plain = [_EXPANDED_ID.sub("$Id$", text).replace("\r\n", "\n") for text in texts if text is not None]
    return len(plain) == 2 and plain[0] == plain[1]


def _text_of(file: Path, encoding: str) -> str | None:
    """Return a file's text with its line endings, or None if it is binary."""
    if file.stat().st_size > TEXT_BYTES_MAX:
        return None
    try:
        text = file.read_bytes().decode(encoding)
    except (LookupError, UnicodeError):
        return None
    return None if "\0" in text else text


def _conversions(files: CheckoutFiles, names: Collection[str]) -> dict[str, _Conversion]:
    if not names:
        return {}
    command = ("check-attr", "-z", "--stdin", "filter", "ident", "working-tree-encoding")
    values = files.git.fields(*command, stdin=joined(names))[2::3]  # each follows its path and attribute
    conversions = {}
    for name, driver, ident, encoding in zip(names, values[::3], values[1::3], values[2::3], strict=True):
        has_filter = driver not in ("unspecified", "unset", "lfs")  # Git LFS keeps every byte
        has_encoding = encoding not in ("unspecified", "unset", "set", "")
        codec = encoding.upper().removesuffix("-BOM") if has_encoding else _ANY_BYTES
        conversions[name] = _Conversion(may_strip=has_filter or ident == "set", encoding=codec)
    return conversions
