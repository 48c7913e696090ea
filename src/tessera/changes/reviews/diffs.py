"""Parse git's diff into files and numbered lines, and compress it for storage with a task.

`parse` turns git's output into a `Diff`. `pack` compresses that into text of a limited size, dropping the
largest files' changes if it must, and `unpack` restores it.
"""

from __future__ import annotations

import base64
import re
import zlib
from collections.abc import Iterator, Sequence
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

# The options of `git diff-tree` whose output `parse` reads. They override the user's display settings.
GIT_OPTIONS: Final = (
    *("-r", "-z", "--raw", "--patch", "--find-renames", "--unified=3", "--no-ext-diff", "--no-textconv"),
    *("--ignore-submodules=none", "--submodule=short"),
)
UNPACKED_BYTES_MAX: Final = 1 << 20
_HUNK: Final = re.compile(r"@@ -(\d+)(?:,\d+)? \+(\d+)")
_SECTION: Final = re.compile(rb"(?:\A|(?<=\n))diff --git [^\n]*\n")
_NO_MODE: Final = "000000"  # git's mode for the missing side of an added or deleted file
_PLAIN_MODE: Final = "100644"
_MODES: Final = {
    _PLAIN_MODE: "file",
    "100755": "executable",
    "120000": "symbolic link",
    "160000": "submodule",
}
_KINDS: Final[dict[str, LineKind]] = {"+": "added", "-": "removed", "\\": "note"}

LineKind = Literal["hunk", "context", "added", "removed", "note"]


class Line(NamedTuple):
    """A line of a diff, with its numbers in the old and the new file."""

    kind: LineKind
    text: str
    old: int | None = None
    new: int | None = None

    @property
    def number(self) -> int | None:
        """The line number that a review comment uses to refer to this line.

        This is the number in the new file. For a removed line, it is the number in the old file, negated.
        """
        if self.new:
            return self.new
        return None if self.old is None else -self.old

    @property
    def sign(self) -> str:
        """The character that precedes the line in a unified diff."""
        return {"added": "+", "removed": "-"}.get(self.kind, " ")


class File(Struct, frozen=True, omit_defaults=True):
    """The changes to one file."""

    path: str
    old_path: str | None = None  # only if the file was renamed
    old_mode: str = _PLAIN_MODE
    new_mode: str = _PLAIN_MODE
    is_binary: bool = False
    added: int = 0
    removed: int = 0
    patch: str = ""  # the hunks
    is_omitted: bool = False  # the hunks were dropped to save space

    @property
    def remarks(self) -> list[str]:
        """Notes about the file that its hunks do not show, such as a rename or a mode change."""
        old, new = (_MODES.get(mode, mode) for mode in (self.old_mode, self.new_mode))
        remarks = [f"renamed from {self.old_path}"] if self.old_path else []
        if self.old_mode == _NO_MODE:
            remarks.append(f"new {new}")
        elif self.new_mode == _NO_MODE:
            remarks.append(f"deleted {old}")
        elif old != new:
            remarks.append(f"mode changed from {self.old_mode} ({old}) to {self.new_mode} ({new})")
        elif self.new_mode != _PLAIN_MODE:
            remarks.append(new)
        if self.is_binary:
            remarks.append("binary, content not shown")
        if self.is_omitted:
            remarks.append("too large, content not shown")
        return remarks

    def lines(self) -> Iterator[Line]:
        """Yield the lines of all hunks."""
        old = new = 0
        for text in self.patch.split("\n")[:-1]:
            if hunk := _HUNK.match(text):
                old = int(hunk[1])
                new = int(hunk[2])
                yield Line("hunk", text)
                continue
            kind = _KINDS.get(text[:1], "context")
            in_old = kind in ("context", "removed")
            in_new = kind in ("context", "added")
            yield Line(kind, text[1:], old if in_old else None, new if in_new else None)
            if in_old:
                old += 1
            if in_new:
                new += 1


class Diff(Struct, frozen=True):
    """The changes between two commits.

    A large diff may be truncated. `file_count`, `added` and `removed` always describe the complete diff.
    """

    files: tuple[File, ...]
    file_count: int
    added: int
    removed: int

    @property
    def size(self) -> str:
        """The totals, such as "2 files, +10 -3"."""
        files = f"{self.file_count:,} file{'' if self.file_count == 1 else 's'}"
        return f"{files}, +{self.added:,} -{self.removed:,}"

    @property
    def truncation(self) -> str:
        """A sentence that says how many files were cut from the diff. Empty if the diff is complete."""
        hidden = self.file_count - sum(not file.is_omitted for file in self.files)
        unlisted = self.file_count - len(self.files)
        if not hidden:
            return ""
        also = f", and {unlisted:,} of those are not even listed" if unlisted else ""
        share = f"{hidden:,} of {self.file_count:,} files"
        return f"This diff is truncated: the changes to {share} are not shown{also}."

    def file(self, path: str) -> File | None:
        """Return the file with this path, or None if the diff does not list it."""
        return next((file for file in self.files if file.path == path), None)

    def limited(self, chars: int) -> Diff:
        """Return a diff of about `chars` characters. The largest files lose their hunks first."""
        files = []
        room = chars
        for file in self.files:
            room = room - len(file.path) - len(file.old_path or "")
            if room < chars // 4:  # the names may use up to three quarters of the space
                break
            files.append(file)
        room = chars - sum(len(file.path) for file in files)
        for index in sorted(range(len(files)), key=lambda index: len(files[index].patch)):
            room -= len(files[index].patch)
            if files[index].patch and room < 0:
                files[index] = replace(files[index], patch="", is_omitted=True)
        return replace(self, files=tuple(files))


def parse(output: bytes) -> Diff:
    """Parse the output of `git diff-tree --raw --patch`, run with the options in `GIT_OPTIONS`.

    File names and modes are read from the `--raw` listing, where git does not quote names.
    """
    raw, _, patch = output.partition(b"\0\0")
    fields = iter(raw.split(b"\0") if raw else ())
    sections = iter(_SECTION.split(patch)[1:])
    files = []
    for entry in fields:
        old_mode, new_mode, _, _, status = entry.decode().removeprefix(":").split()
        # The entry's path is the next field. A rename ("R") has two fields: the old path, then the new one.
        old_path = _text(next(fields)) if status.startswith("R") else None
        # A change of the file's type ("T") has two sections in the patch: a deletion and an addition.
        file_sections = [next(sections) for _ in range(2 if status == "T" else 1)]
        path = _text(next(fields))
        files.append(_with_hunks(File(path, old_path, old_mode, new_mode), file_sections))
    return Diff(tuple(files), len(files), sum(f.added for f in files), sum(f.removed for f in files))


def pack(diff: Diff, chars_max: int) -> str:
    """Compress a diff into at most `chars_max` ASCII characters, truncating it if necessary."""
    room = UNPACKED_BYTES_MAX
    while True:
        encoded = msgspec.json.encode(diff.limited(room))
        packed = base64.b85encode(zlib.compress(encoded)).decode()
        if len(packed) <= chars_max:
            return packed
        # Shrink by at least a tenth, and by more if the result was far too large.
        room = int(min(room, len(encoded)) * min(0.9, (chars_max / len(packed)) ** 0.5))


def unpack(packed: str) -> Diff:
    """Decompress a diff that `pack` compressed. Raise `ValueError` if `packed` is invalid."""
    try:
        # The size limit guards against a decompression bomb. It leaves room for JSON's overhead.
        encoded = zlib.decompressobj().decompress(base64.b85decode(packed), 16 * UNPACKED_BYTES_MAX)
        return msgspec.json.decode(encoded, type=Diff)
    except (zlib.error, msgspec.DecodeError) as error:
        raise ValueError(str(error)) from error


def _with_hunks(file: File, sections: Sequence[bytes]) -> File:
    """Return `file` with the hunks and line counts from its sections of the patch."""
    hunks = ""
    is_binary = False
    for section in sections:
        header, marker, rest = f"\n{_text(section)}".partition("\n@@ ")
        hunks += marker[1:] + rest
        is_binary |= "\nBinary files " in header
    return replace(
        file, patch=hunks, is_binary=is_binary, added=hunks.count("\n+"), removed=hunks.count("\n-")
    )


def _text(content: bytes) -> str:
    return content.decode(errors="backslashreplace")
