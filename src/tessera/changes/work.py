"""Read an agent's final message and diff from a task's output."""

from __future__ import annotations

import codecs
import re
from typing import Final

from msgspec import Raw, Struct
from msgspec.structs import replace

from tessera.changes.reviews.diffs import Diff, File
from tessera.core.documents import lenient

_SECTION: Final = re.compile(r"(?:\A|(?<=\n))diff --git ([^\n]*)\n")
_FIELD: Final = re.compile(
    r"^(rename from|rename to|old mode|new mode|new file mode|deleted file mode|index|Binary files) (.*)$",
    re.MULTILINE,
)
_TRUNCATED: Final = re.compile(r"\n\[truncated: [^\n]*\]\Z")
_TOTALS: Final = re.compile(
    r"(\d[\d,]{0,15}) files?, \+(\d[\d,]{0,15}) -(\d[\d,]{0,15})\]\Z"
)  # ends that notice
_PLAIN_MODE = "100644"
_NO_MODE = "000000"


class _Output(Struct, frozen=True):
    answer: str
    branch: str | None
    commit: str = ""
    base: str = ""
    diff: str = ""
    files: tuple[str, ...] = ()
    file_count: int = 0  # only if `files` is truncated


class Work(Struct, frozen=True):
    """An agent's final message and its code changes.

    `has_totals` is false if the stored diff is truncated, and the output does not say how many lines change.
    """

    answer: str
    branch: str | None
    commit: str
    base: str
    diff: Diff
    has_totals: bool = True


def work_in(output: Raw | bytes | None) -> Work | None:
    """Parse an agent's final message, branch and diff from a task's JSON output.

    Return None if the output did not come from a team's agent.
    """
    fields = lenient.decode(bytes(output or b""), _Output)
    if fields is None:
        return None
    patch, cuts = _TRUNCATED.subn("", fields.diff)
    # The parts alternate: the two file names from a section's first line, then the rest of that section.
    parts = _SECTION.split(patch)[1:]
    files: list[File] = []
    for names, body in zip(parts[::2], parts[1::2], strict=True):
        file = _file(names, body)
        files.append(_joined(files.pop(), file) if files and files[-1].path == file.path else file)
    work = Work(fields.answer, fields.branch, fields.commit, fields.base, Diff.of(files))
    return _with_cut_files(work, fields) if cuts else work


def _with_cut_files(work: Work, fields: _Output) -> Work:
    """Add the files that a truncated diff lacks, and replace the totals, which count only what is left."""
    complete = work.diff.files[:-1]
    known = {path for file in complete for path in (file.path, file.old_path)}
    paths = fields.files or [file.path for file in work.diff.files]
    files = (*complete, *(File(path, is_omitted=True) for path in paths if path not in known))
    totals = _TOTALS.search(fields.diff[-100:])
    if totals is None:
        return replace(work, diff=Diff(files, max(len(files), fields.file_count), 0, 0), has_totals=False)
    file_count, added, removed = (int(number.replace(",", "")) for number in totals.groups())
    return replace(work, diff=Diff(files, file_count, added, removed))


def _joined(old: File, new: File) -> File:
    """Combine the deletion and the addition that stand for a change of a file's type."""
    is_binary = old.is_binary or new.is_binary
    return replace(
        new, old_mode=old.old_mode, is_binary=is_binary, removed=old.removed, patch=old.patch + new.patch
    )


def _file(names: str, body: str) -> File:
    header, marker, rest = f"\n{body}".partition("\n@@ ")
    fields = dict(_FIELD.findall(header))
    hunks = marker[1:] + rest
    mode = fields.get("index", "").partition(" ")[2] or _PLAIN_MODE
    old_mode = fields.get("old mode") or fields.get("deleted file mode") or mode
    new_mode = fields.get("new mode") or fields.get("new file mode") or mode
    if "rename to" in fields:
        path = _unquoted(fields["rename to"])
    else:  # both names are the same, and may contain spaces
        path = _unquoted(names[len(names) // 2 + 1 :]).removeprefix("b/")
    return File(
        path=path,
        old_path=_unquoted(fields["rename from"]) if "rename from" in fields else None,
        old_mode=_NO_MODE if "new file mode" in fields else old_mode,
        new_mode=_NO_MODE if "deleted file mode" in fields else new_mode,
        is_binary="Binary files" in fields,
        added=hunks.count("\n+"),
        removed=hunks.count("\n-"),
        patch=hunks if not hunks or hunks.endswith("\n") else f"{hunks}\n",
    )


def _unquoted(name: str) -> str:
    """Undo the C-style quoting that git applies to unusual file names."""
    if not name.startswith('"'):
        return name
    try:
        raw = codecs.decode(name[1:-1].encode(), "unicode_escape").encode("latin-1")
    except UnicodeError:
        return name
    return raw.decode(errors="backslashreplace")
