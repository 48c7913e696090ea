"""Parse git's diff into files and numbered lines, and compress it for storage with a task.

`parse` turns git's output into a `Diff`. `pack` compresses that into text of a limited size, dropping the
largest files' changes if it must, and `unpack` restores it.
"""

from __future__ import annotations

import base64
import io
import re
import zlib
from collections.abc import Iterator, Sequence
from typing import IO, Final, Literal, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

# Options of `git diff-tree`. They override the user's display settings.
_OPTIONS: Final = ("-r", "--find-renames", "--no-ext-diff", "--no-textconv", "--ignore-submodules=none")
PATCH_OPTIONS: Final = (*_OPTIONS, "--patch", "--unified=3", "--submodule=short")  # for `lines_in`
GIT_OPTIONS: Final = (*PATCH_OPTIONS, "-z", "--raw")  # for `parse`
LISTING_OPTIONS: Final = (*_OPTIONS, "-z", "--raw", "--numstat")  # for `parse_listing`
PIECE_CHARS_MAX: Final = 4_000  # a longer line is read and shown in pieces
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

LineKind = Literal["file", "hunk", "context", "added", "removed", "note"]


class Line(NamedTuple):
    """A line of a diff, with its numbers in the old and the new file. Only its first piece has them."""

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
        """The character that precedes the line in a unified diff, or "…" before a later piece."""
        if self.number is None and self.kind in ("added", "removed", "context"):
            return "…"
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
            remarks.append("content not shown")
        return remarks

    @property
    def sections(self) -> int:
        """The number of its sections in a patch. A change of its type is a deletion and an addition."""
        types = {mode[:2] for mode in (self.old_mode, self.new_mode) if mode != _NO_MODE}
        return len(types)

    def with_patch(self, patch: str) -> File:
        """Return this file with other hunks."""
        return replace(self, patch=patch, is_omitted=False)

    def lines(self) -> Iterator[Line]:
        """Yield the lines of all hunks."""
        return lines_in(io.StringIO(self.patch))

    def pieces(self) -> Iterator[Line]:
        """Yield the lines of all hunks, with very long ones in pieces."""
        return lines_in(io.StringIO(self.patch), PIECE_CHARS_MAX)


class Diff(Struct, frozen=True):
    """The changes between two commits.

    A large diff may be truncated. `file_count`, `added` and `removed` always describe the complete diff.
    """

    files: tuple[File, ...]
    file_count: int
    added: int
    removed: int

    @classmethod
    def of(cls, files: Sequence[File]) -> Diff:
        """Return the diff that consists of these files."""
        return cls(tuple(files), len(files), sum(f.added for f in files), sum(f.removed for f in files))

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
        if hidden <= 0:
            return ""
        also = f", and {unlisted:,} of those are not even listed" if unlisted > 0 else ""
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
    sections = iter(_SECTION.split(patch)[1:])
    files = (file for _, file in _entries(raw.split(b"\0"))[0])
    return Diff.of([_with_hunks(file, [next(sections) for _ in range(file.sections)]) for file in files])


def parse_listing(output: bytes) -> list[tuple[bytes, File]]:
    """Parse the output of `git diff-tree` with `LISTING_OPTIONS`. Each file comes with its undecoded path."""
    entries, rest = _entries(output.split(b"\0")[:-1])
    files = dict(entries)
    fields = iter(rest)
    for field in fields:
        added, removed, path = field.split(b"\t", 2)
        if not path:  # a rename, whose old and new paths follow
            next(fields)
            path = next(fields)
        if added == b"-":
            files[path] = replace(files[path], is_binary=True)
        else:
            files[path] = replace(files[path], added=int(added), removed=int(removed))
    return list(files.items())


def lines_in(patch: IO[str], chars_max: int = -1) -> Iterator[Line]:
    """Yield the numbered lines of a patch, in pieces of at most `chars_max`.

    The header of each section becomes one line of the kind "file".
    """
    old = new = 0
    kind: LineKind = "context"
    starts_line = True
    while piece := patch.readline(chars_max):
        text = piece.removesuffix("\n")
        if not starts_line:
            if text and kind != "file":
                yield Line(kind, text)
        elif hunk := _HUNK.match(text):
            kind = "hunk"
            old = int(hunk[1])
            new = int(hunk[2])
            yield Line(kind, text)
        elif text.startswith("diff --git "):
            kind = "file"
            yield Line(kind, text)
        elif kind != "file":
            kind = _KINDS.get(text[:1], "context")
            in_old = kind in ("context", "removed")
            in_new = kind in ("context", "added")
            yield Line(kind, text[1:], old if in_old else None, new if in_new else None)
            old += in_old
            new += in_new
        starts_line = text != piece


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


def _entries(fields: list[bytes]) -> tuple[list[tuple[bytes, File]], list[bytes]]:
    """Return the paths and files of a `--raw` listing, and the fields that follow it."""
    entries = []
    at = 0
    while at < len(fields) and fields[at].startswith(b":"):
        old_mode, new_mode, _, _, status = fields[at][1:].decode().split()
        # The entry's path is the next field. A rename ("R") has two fields: the old path, then the new one.
        old_path = _text(fields[at + 1]) if status.startswith("R") else None
        at += 3 if old_path else 2
        path = fields[at - 1]
        entries.append((path, File(_text(path), old_path, old_mode, new_mode)))
    return entries, fields[at:]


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
