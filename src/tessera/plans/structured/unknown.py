"""Reject structured data, such as CSV or YAML, that is not in a known plan format.

Otherwise the file would be read as plain text, and each of its lines would become a task.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Sequence
from pathlib import PurePath
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.core.text.safe_text import shortened
from tessera.plans.records.csv_text import first_row, read_rows
from tessera.plans.structured import csv_formats

_BY_SUFFIX: Final = {
    ".csv": "CSV",
    ".tsv": "CSV",
    ".json": "JSON",
    ".jsonl": "JSON",
    ".toml": "TOML",
    ".xml": "XML",
    ".yaml": "YAML",
    ".yml": "YAML",
}
_BOX: Final = re.compile(r"^[ \t]*+(?:[-*+] ++)?\[[ xX]\] ", re.MULTILINE)
_ITEM: Final = re.compile(r"^(?:(?:[-*+]|\d+\.) |[ \t]*+<task(?:\s[^<>]*+)?>\s*+<)", re.MULTILINE)
_XML: Final = re.compile(r"\s*+<(?:\?xml|!DOCTYPE|(?P<root>[\w:]++)[\s>])", re.IGNORECASE)
_YAML_TOP: Final = re.compile(r"\s|#|---|(?:- )?[\w.-]++:(?:\s|$)")
_YAML_NESTED: Final = re.compile(r"^(?: *+- [\w.-]++:.*+|[\w.-]++: *+)\n ++[a-z_][\w.-]*+:\s", re.MULTILINE)
_COLUMN_NAME: Final = re.compile(r"[^\s,;]+(?: [^\s,;]+){0,3}|")
_BATCH: Final = "To enqueue each {} as it is, use `tessera enqueue-batch`"


def json_error(documents: list[Any], file: str, formats: Sequence[str]) -> InvalidRequest:
    """Build the error for JSON that is not in a known plan format.

    As a hint, the message suggests a nested array to extract, or lists the first object's field names.
    """
    first = documents[0]
    hint = ""
    if len(documents) == 1 and (path := largest_array(first)):
        hint = f"Its entries seem to be in the array {path}: extract them with `jq '{path}'`. "
    elif isinstance(first, dict):
        hint = f"Its fields are {shortened(', '.join(first), 200)}. "
    return _error(file, "JSON", formats, hint + _BATCH.format("object"))


def largest_array(document: Any) -> str | None:
    """Return the jq path of the longest array of objects in the top two levels of an object."""
    arrays: list[tuple[int, str]] = []
    level = [("", document)]
    for _ in range(2):
        level = [
            (f"{path}.{name}" if name.isidentifier() else f'{path}."{shortened(name, 60)}"', value)
            for path, parent in level
            if isinstance(parent, dict)
            for name, value in parent.items()
        ]
        arrays += [
            (len(value), path)
            for path, value in level
            if isinstance(value, list) and value and isinstance(value[0], dict)
        ]
    return max(arrays)[1] if arrays else None


def refuse_other_data(text: str, file: str, formats: Sequence[str]) -> None:
    """Raise `InvalidRequest` if a file that matched no plan format is CSV, YAML, TOML or XML.

    Otherwise the file would be read as plain text, with one task per line. The error lists the supported
    `formats`.
    """
    lines = csv_formats.first_lines(text)
    if not "".join(lines).strip():
        return
    kind = _BY_SUFFIX.get(PurePath(file).suffix.lower()) or _kind(text, lines)
    if kind == "CSV":
        columns = ", ".join(filter(None, _header(lines)[2]))
        raise _error(
            file, kind, formats, f"The file's columns are {shortened(columns, 200)}. {_BATCH.format('row')}"
        )
    if kind:
        raise _error(file, kind, formats, "Rewrite the file as a Markdown checklist")


def _error(file: str, kind: str, formats: Sequence[str], hint: str) -> InvalidRequest:
    return InvalidRequest(
        f"{file}:1: this is {kind}, but not a known plan format ({', '.join(formats)}). {hint}. "
        "If the format was not detected correctly, pass --format"
    )


def _kind(text: str, lines: list[str]) -> str | None:
    head = "\n".join(line.rstrip("\r\n") for line in lines)
    tag = _XML.match(head)
    if tag and (not tag["root"] or (text.rstrip().endswith(f"</{tag['root']}>") and not _ITEM.search(text))):
        return "XML"
    if _is_csv(lines):
        return "CSV"
    if _BOX.search(head):
        return None
    has_front_matter = head.startswith("---") and re.search(r"[\r\n]---", text)
    if not has_front_matter and all(map(_YAML_TOP.match, lines)) and _YAML_NESTED.search(head):
        return "YAML"
    return "TOML" if "=" in head and _is_toml(text) else None


def _header(lines: list[str]) -> tuple[str, int, list[str]]:
    try:
        return first_row(lines)
    except ValueError:  # all rows are empty
        return ",", 1, []


def _is_csv(lines: list[str]) -> bool:
    """Return True if the lines look like CSV: short column names, then rows with as many cells.

    A header with a space after the separator is taken to be prose.
    """
    separator, number, names = _header(lines)
    if sum(map(bool, names)) < 2 or not all(map(_COLUMN_NAME.fullmatch, names)):
        return False
    line = lines[number - 1]
    if f"{separator} " in line or line.startswith(("|", "#")) or _ITEM.match(line) or _BOX.match(line):
        return False
    below = [cells for _, cells in read_rows(lines, separator, strict=False) if any(cells)]
    widths = [len(cells) for cells in below[below.index(names) + 1 :]]
    return bool(widths) and set(widths[:-1] or widths) == {len(names)}  # the last row may be cut off


def _is_toml(text: str) -> bool:
    try:
        return bool(tomllib.loads(text))
    except (tomllib.TOMLDecodeError, RecursionError):
        return False
