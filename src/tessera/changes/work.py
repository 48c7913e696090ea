"""Read an agent's final message and diff from a task's output."""

from __future__ import annotations

import codecs
import re
from typing import Final

from msgspec import Raw, Struct

from tessera.changes.reviews.diffs import Diff, File
from tessera.core.documents import lenient

DIFF_CHARS_SHOWN: Final = 80_000
_SECTION: Final = re.compile(r"(?:\A|(?<=\n))diff --git ([^\n]*)\n")
_FIELD: Final = re.compile(
    r"^(rename from|rename to|old mode|new mode|new file mode|deleted file mode|index|Binary files) (.*)$",
    re.MULTILINE,
)
_TRUNCATED: Final = re.compile(r"\n\[truncated: [^\n]*\]\Z")
_PLAIN_MODE = "100644"
_NO_MODE = "000000"


class _Output(Struct, frozen=True):
    answer: str
    branch: str | None
    commit: str = ""
    base: str = ""
    diff: str = ""


class Work(Struct, frozen=True):
    """An agent's final message and its code changes. `is_cut` is true if the stored diff was truncated."""

    answer: str
    branch: str | None
    commit: str
    base: str
    diff: Diff
    is_cut: bool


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
    files = tuple(_file(names, body) for names, body in zip(parts[::2], parts[1::2], strict=True))
    diff = Diff(files, len(files), sum(file.added for file in files), sum(file.removed for file in files))
    return Work(
        fields.answer, fields.branch, fields.commit, fields.base, diff.limited(DIFF_CHARS_SHOWN), cuts > 0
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
