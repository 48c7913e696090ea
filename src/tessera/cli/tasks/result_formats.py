"""The results of a queue as a table, as CSV and as lines of JSON. Each is written as the results come."""

from __future__ import annotations

import tempfile
from codecs import StreamWriter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

import msgspec

from tessera.cli.common import csv_cells, text_layout
from tessera.core.safe_text import shortened, visible
from tessera.library.queue_results import TaskResult

Writer = Callable[[Iterator[TaskResult], StreamWriter], None]
COLUMNS: Final = ("task_id", "title", "kind", "state", "requeued_as", "worker", "error", "output", "brief")
FIELDS_MAX: Final = 500  # columns for the fields of outputs, and for those of briefs: some are long maps
ROWS_AT_ONCE: Final = 200  # of a table, whose columns are as wide as what stands in them
ERROR_CHARS: Final = 80  # in a table
TITLE_CHARS: Final = 50


def lines(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """A line of JSON for each task."""
    for one in results:
        file.write(msgspec.json.encode(one).decode() + "\n")


def table(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """A table for people, with long outputs and errors cut."""
    widths: list[int] = []
    rows = [_shown(one) for one in islice(results, ROWS_AT_ONCE)]
    if not rows:
        file.write("No results yet.\n")
        return
    rows.insert(0, ["task", "title", "kind", "state", "worker", "output", "error"])
    while rows:
        widest = [max(len(cell) for cell in column) for column in zip(*rows, strict=True)]
        widths = [max(pair) for pair in zip(widths or widest, widest, strict=True)]
        for row in rows:
            file.write("  ".join(map(str.ljust, row, widths)).rstrip() + "\n")
        rows = [_shown(one) for one in islice(results, ROWS_AT_ONCE)]


def _shown(one: TaskResult) -> list[str]:
    output = "" if one.output is None else text_layout.short(one.output)
    error = f"requeued as {one.requeued_as}" if one.requeued_as else shortened(one.error or "", ERROR_CHARS)
    title, worker = shortened(one.title, TITLE_CHARS), shortened(one.worker or "", ERROR_CHARS)
    return [one.task_id, title, one.kind, one.state, worker, output, error]


def table_with_fields(results: Iterator[TaskResult], file: StreamWriter, *, raw: bool = False) -> None:
    """CSV. Its header names the fields of all outputs and briefs, so the results wait in a temporary file
    until the last is known. Cells are escaped for spreadsheets unless `raw` is set.
    """
    is_terminal = file.isatty()

    def write(cells: Iterable[str]) -> None:
        cells = cells if raw else map(csv_cells.escape, cells)
        file.write(
            csv_cells.line(map(visible, cells) if is_terminal else cells)
        )  # no output drives a terminal

    outputs: dict[str, None] = {}
    briefs: dict[str, None] = {}
    with tempfile.TemporaryFile() as waiting:
        for one in results:
            waiting.write(msgspec.json.encode(one) + b"\n")
            _add_fields(outputs, one.output)
            _add_fields(briefs, one.brief)
        waiting.seek(0)
        taken = {*COLUMNS, *(f"brief.{name}" for name in briefs)}
        named = [f"output.{name}" if name in taken else name for name in outputs]
        write([*COLUMNS, *named, *(f"brief.{name}" for name in briefs)])
        for line in waiting:
            write(_cells(msgspec.json.decode(line, type=TaskResult), outputs, briefs))


def _add_fields(fields: dict[str, None], document: Any) -> None:
    if isinstance(document, dict) and len(fields) < FIELDS_MAX:
        fields.update(dict.fromkeys(islice(document, FIELDS_MAX - len(fields))))


def _cells(one: TaskResult, outputs: dict[str, None], briefs: dict[str, None]) -> list[str]:
    """A row."""
    known = [one.task_id, one.title, one.kind, one.state, one.requeued_as, one.worker, one.error]
    output, of_output = _spread(one.output, outputs)
    brief, of_brief = _spread(one.brief, briefs)
    return [*(cell or "" for cell in known), output, brief, *of_output, *of_brief]


def _spread(document: Any, fields: dict[str, None]) -> tuple[str, list[str]]:
    """A document in a cell for each field. One without a column for each of its fields is whole in a cell of
    its own.
    """
    if isinstance(document, dict) and document.keys() <= fields.keys():
        return "", [_cell(document.get(name)) for name in fields]
    return _cell(document), ["" for _ in fields]


def _cell(value: Any) -> str:
    """Text as it is, everything else as JSON; nothing for null."""
    if value is None:
        return ""
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


WRITERS: Final[dict[str, Writer]] = {
    "csv": table_with_fields,
    "raw csv": partial(table_with_fields, raw=True),
    "json": lines,
    "table": table,
}
