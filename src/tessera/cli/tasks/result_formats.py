"""Streaming writers for a queue's results: text, CSV, .xlsx and JSON Lines."""

from __future__ import annotations

import tempfile
from codecs import StreamWriter
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Any, BinaryIO, Final, cast

import click
import msgspec

from tessera.api.results import TaskResult
from tessera.cli.common import answer_text, json_output, text_layout
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.states import state_word
from tessera.core.task_addresses import agent_name
from tessera.core.text.safe_text import escape_controls, one_line, strip_escapes
from tessera.plans.records import csv_text, workbooks
from tessera.plans.records.workbooks import Typed

Writer = Callable[[Iterator[TaskResult], StreamWriter], None]
COLUMNS: Final = ("task_id", "title", "kind", "state", "requeued_as", "worker", "error", "output", "brief")
# The maximum number of columns for output fields, and for brief fields, since some documents are large maps.
FIELDS_MAX: Final = 500
_DIGITS_MAX: Final = 15  # a spreadsheet rounds longer numbers, so they stay text


def lines(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """Write one line of JSON per task."""
    is_terminal = file.isatty()
    for result in results:
        file.write(json_output.encoded(result, for_terminal=is_terminal).decode() + "\n")


def text(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """Write each task's whole output or error for people, under its title, id, state and worker."""
    is_terminal = file.isatty()
    for number, result in enumerate(results):
        title = f"== {one_line(result.title)}"
        author = one_line(agent_name(result.worker, result.task_id))
        facts = f"{result.task_id}  {state_word(result.state)}  {author}".rstrip()
        outcome = _outcome(result)
        if is_terminal:
            outcome = text_layout.flowed(outcome)
            title = click.style(text_layout.flowed(title), bold=True)
            facts = click.style(facts, dim=result.state == "done")
        separator = "\n" if number else ""
        file.write(f"{separator}{title}\n{facts}\n{outcome}\n")


def _outcome(result: TaskResult) -> str:
    parts = [] if result.output is None else [answer_text.whole(result.output)]
    if result.error:
        label = "Reason" if result.state == "cancelled" else "Error"
        error = redact(strip_escapes(result.error), json_text(result.brief))
        parts.append(f"{label}: {answer_text.whole(error)}")
    return "\n".join(parts) or "(no output)"


def csv_table(results: Iterator[TaskResult], file: StreamWriter, *, raw: bool = False) -> None:
    """Write CSV. Cells are escaped for spreadsheets unless `raw` is set."""
    is_terminal = file.isatty()
    for row in _rows(results):
        cells = row if raw else map(csv_text.escape, row)
        # An output must not inject escape sequences into a terminal.
        file.write(csv_text.line(map(escape_controls, cells) if is_terminal else cells))


def workbook(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """Write an .xlsx file with the columns of `csv_table`."""
    workbooks.write(cast(BinaryIO, file.stream), "results", _rows(results))


def _rows(results: Iterator[TaskResult]) -> Iterator[list[str]]:
    """Yield a header and the rows, with a column for each field of the tasks' outputs and briefs (inputs).

    The header needs all field names, so the results are first saved to a temporary file.
    """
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
        yield [*COLUMNS, *named, *(f"brief.{name}" for name in briefs)]
        for line in spool:
            yield _cells(msgspec.json.decode(line, type=TaskResult), outputs, briefs)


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
        return "", [cell_of(document.get(name)) for name in fields]
    return cell_of(document), ["" for _ in fields]


def cell_of(value: Any) -> str:
    """Format a value for a cell: strings as they are, null as empty, anything else as JSON."""
    if value is None:
        return ""
    if isinstance(value, str):
        return value
    text = msgspec.json.encode(value).decode()
    is_exact_number = isinstance(value, int | float) and len(text) <= _DIGITS_MAX
    return Typed.of(text, value) if is_exact_number else text


WRITERS: Final[dict[str, Writer]] = {
    "csv": csv_table,
    "raw csv": partial(csv_table, raw=True),
    "xlsx": workbook,
    "json": lines,
    "text": text,
}
