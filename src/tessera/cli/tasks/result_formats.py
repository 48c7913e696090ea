"""Streaming writers for a queue's results: a table, CSV and JSON Lines."""

from __future__ import annotations

import tempfile
from codecs import StreamWriter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

import msgspec

from tessera.cli.common import csv_cells, text_layout
from tessera.core.credentials.redaction import redact
from tessera.core.states import state_word
from tessera.core.text.safe_text import shortened, visible
from tessera.library.queue_results import TaskResult

Writer = Callable[[Iterator[TaskResult], StreamWriter], None]
COLUMNS: Final = ("task_id", "title", "kind", "state", "requeued_as", "worker", "error", "output", "brief")
# The maximum number of columns for output fields, and for brief fields, since some documents are large maps.
FIELDS_MAX: Final = 500
ROWS_PER_CHUNK: Final = 200  # rows that are buffered to compute a table's column widths
ERROR_CHARS: Final = 80  # in a table cell
TITLE_CHARS: Final = 50


def lines(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """Write one line of JSON per task."""
    for result in results:
        file.write(msgspec.json.encode(result).decode() + "\n")


def table(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """Write a table for people, truncating long outputs and errors."""
    widths: list[int] = []
    rows = [_table_row(result) for result in islice(results, ROWS_PER_CHUNK)]
    if not rows:
        file.write("No results yet.\n")
        return
    rows.insert(0, ["task", "title", "kind", "state", "worker", "output", "error"])
    while rows:
        widest = [max(len(cell) for cell in column) for column in zip(*rows, strict=True)]
        widths = [max(pair) for pair in zip(widths or widest, widest, strict=True)]
        for row in rows:
            file.write("  ".join(map(str.ljust, row, widths)).rstrip() + "\n")
        rows = [_table_row(result) for result in islice(results, ROWS_PER_CHUNK)]


def _table_row(result: TaskResult) -> list[str]:
    output = "" if result.output is None else text_layout.short(result.output)
    error = (
        f"requeued as {result.requeued_as}"
        if result.requeued_as
        else shortened(redact(result.error or ""), ERROR_CHARS)
    )
    title = shortened(result.title, TITLE_CHARS)
    worker = shortened(result.worker or "", ERROR_CHARS)
    return [result.task_id, title, result.kind, state_word(result.state), worker, output, error]


def csv(results: Iterator[TaskResult], file: StreamWriter, *, raw: bool = False) -> None:
    """Write CSV with a column for each field of the tasks' outputs and briefs (inputs).

    The header can be written only once all field names are known, so the results are first saved to a
    temporary file. Cells are escaped for spreadsheets unless `raw` is set.
    """
    is_terminal = file.isatty()

    def write(cells: Iterable[str]) -> None:
        cells = cells if raw else map(csv_cells.escape, cells)
        # An output must not inject escape sequences into a terminal.
        file.write(csv_cells.line(map(visible, cells) if is_terminal else cells))

    outputs: dict[str, None] = {}
    briefs: dict[str, None] = {}
    with tempfile.TemporaryFile() as spool:
        for result in results:
            spool.write(msgspec.json.encode(result) + b"\n")
            _add_fields(outputs, result.output)
            _add_fields(briefs, result.brief)
        spool.seek(0)
        taken = {*COLUMNS, *(f"brief.{name}" for name in briefs)}
        named = [f"output.{name}" if name in taken else name for name in outputs]
        write([*COLUMNS, *named, *(f"brief.{name}" for name in briefs)])
        for line in spool:
            write(_cells(msgspec.json.decode(line, type=TaskResult), outputs, briefs))


def _add_fields(fields: dict[str, None], document: Any) -> None:
    if isinstance(document, dict) and len(fields) < FIELDS_MAX:
        fields.update(dict.fromkeys(islice(document, FIELDS_MAX - len(fields))))


def _cells(result: TaskResult, outputs: dict[str, None], briefs: dict[str, None]) -> list[str]:
    """Return the CSV cells of one task."""
    known = [
        result.task_id,
        result.title,
        result.kind,
        result.state,
        result.requeued_as,
        result.worker,
        result.error,
    ]
    output, of_output = _spread(result.output, outputs)
    brief, of_brief = _spread(result.brief, briefs)
    return [*(cell or "" for cell in known), output, brief, *of_output, *of_brief]


def _spread(document: Any, fields: dict[str, None]) -> tuple[str, list[str]]:
    """Spread a JSON object over one CSV column per name in `fields`.

    Return `(fallback, cells)`. The fallback cell is normally empty. If `document` is not an object, or has a
    key with no column, the fallback cell holds the whole document and `cells` are blank.
    """
    if isinstance(document, dict) and document.keys() <= fields.keys():
        return "", [_cell(document.get(name)) for name in fields]
    return _cell(document), ["" for _ in fields]


def _cell(value: Any) -> str:
    """Format a value for CSV: strings as they are, null as empty, anything else as JSON."""
    if value is None:
        return ""
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


WRITERS: Final[dict[str, Writer]] = {
    "csv": csv,
    "raw csv": partial(csv, raw=True),
    "json": lines,
    "table": table,
}
