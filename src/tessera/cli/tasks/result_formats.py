"""Write a queue's results as text, CSV, .xlsx or JSON Lines, or into a copy of their sheet.

A sheet is the CSV or .xlsx file from which `tessera enqueue --file` added the tasks, one per row. A task's
`brief` is its input.
"""

from __future__ import annotations

import codecs
import csv
import re
import tempfile
from codecs import StreamWriter
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import IO, Any, BinaryIO, Final, cast

import click
import msgspec

from tessera.api import results
from tessera.api.results import TaskResult
from tessera.cli.common import answer_text, json_output, options, text_layout
from tessera.cli.common.byte_streams import progress
from tessera.cli.tasks import retries
from tessera.cli.tasks.file_options import Reading
from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.core.redaction import redact
from tessera.core.states import ENDED_STATES, state_word
from tessera.core.task_addresses import agent_name
from tessera.core.text import safe_text
from tessera.core.text.safe_text import escape_controls, one_line, strip_escapes
from tessera.core.text.text_decoding import TextReader
from tessera.library import Tessera
from tessera.plans.records import csv_text, sheet_rows, tables, workbooks
from tessera.plans.records.sheet_rows import Import
from tessera.plans.records.tables import Table
from tessera.plans.records.workbooks import writing
from tessera.plans.records.workbooks.cells import Typed, Worksheet
from tessera.plans.records.workbooks.writing import cut_to_cell
from tessera.queue.models import TaskView

Writer = Callable[[Iterator[TaskResult], StreamWriter], None]
COLUMNS: Final = ("task_id", "title", "kind", "state", "requeued_as", "worker", "error", "output", "brief")
# The maximum number of columns for output fields, and for brief fields, since some documents are large maps.
FIELDS_MAX: Final = 500
_DIGITS_MAX: Final = 15  # a spreadsheet rounds longer numbers, so they stay text
_STAYS: Final = re.compile(r"'.*|[-+][\d\s.,%]*", re.DOTALL)  # already escaped, or a number in any locale
# The added cells (answer, error, state, task) for a row that has no task.
_NO_TEXT: Final = ["", "", "no text", ""]
_NO_TASK: Final = ["", "the row was not added as it is now, or its task was removed or moved", "no task", ""]
_HIDDEN: Final = ["", "the row is hidden, and was not added", "no task", ""]
_NEEDS_COLUMN: Final = ["", "to find the task of an edited row, pass its --column", "no task", ""]
_ANY_TASK: Final = dict.fromkeys(tables.REQUIRED)


def json_lines(results: Iterator[TaskResult], file: StreamWriter) -> None:
    """Write one line of JSON per task."""
    is_terminal = file.isatty()
    for result in results:
        file.write(json_output.encoded(result, for_terminal=is_terminal).decode() + "\n")


def readable_text(results: Iterator[TaskResult], file: StreamWriter) -> None:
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
    writing.write(cast(BinaryIO, file.stream), "results", _rows(results))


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
        output_columns = [f"output.{name}" if name in taken else name for name in outputs]
        yield [*COLUMNS, *output_columns, *(f"brief.{name}" for name in briefs)]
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
        return "", [_cell_of(document.get(name)) for name in fields]
    return _cell_of(document), ["" for _ in fields]


def _cell_of(value: Any) -> str:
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
    "json": json_lines,
    "text": readable_text,
}


class AnsweredSheet:
    """A sheet, and the task of each of its rows."""

    def __init__(
        self, store: Tessera, queue: str, source: BinaryIO, name: str, reading: Reading, spool: IO[bytes]
    ) -> None:
        """Read the file `name`. Raise `ValueError` if it is invalid, or is not from exactly one import.

        `spool` is a temporary file, which keeps the answers out of memory.
        """
        self._store = store
        self._words = reading.words
        self._raw = reading.raw
        self._header_row = reading.header_row
        self._hidden_rows: frozenset[int] = frozenset()
        self._spool = spool
        self._offsets: dict[str, int] = {}  # of each task's result in the spool
        self._stored = sheet_rows.stored_among(self._read_queue(queue))
        self._rows: Iterable[list[str]]
        if workbooks.is_workbook(name, reading.worksheet):
            from tessera.plans.records.workbooks.reading import read  # it loads openpyxl

            with progress() as report:
                worksheet = read(source, reading.worksheet, self._has_tasks, report)
            self._title = worksheet.name
            self._table = Table.of_worksheet(worksheet, _ANY_TASK, self._header_row)
            self._hidden_rows = worksheet.hidden_rows
            self._rows = worksheet.rows
        else:
            lines = list(TextReader(source, reading.encoding).lines())
            self._title = "answers"
            self._table = Table(iter(lines), _ANY_TASK, header_row=self._header_row)
            self._rows = csv.reader(lines, delimiter=self._table.separator)  # a table strips its cells
        self._tasks = self._match(self._table)
        if not any(isinstance(task, str) for task in self._tasks.values()):
            raise ValueError(
                "the queue has no task for any row. Pass the file that you added with `enqueue --file` and "
                "either --column or --format sheet, and any --header-row. If you have edited it since, pass "
                "that --column here too"
            )

    def write_csv(self, file: BinaryIO) -> None:
        """Write the sheet with its own separator, and with the byte order mark that Excel needs for UTF-8."""
        text = codecs.getwriter("utf-8" if self._raw else "utf-8-sig")(file)
        is_terminal = file.isatty()
        for cells, added in self._answered():
            if not self._raw:
                cells = [cell if _STAYS.fullmatch(cell) else csv_text.escape(cell) for cell in cells]
                added = [*map(csv_text.escape, added)]
            row = self._joined(cells, added)
            shown = map(safe_text.escape_controls, row) if is_terminal else row
            text.write(csv_text.line(shown, self._table.separator))

    def write_workbook(self, file: BinaryIO) -> None:
        """Write the sheet as an .xlsx file."""
        writing.write(file, self._title, (self._joined(*row) for row in self._answered()))

    def _read_queue(self, queue: str) -> Iterator[TaskView]:
        """Yield a queue's tasks, and spool the results of those that no retry can have replaced."""
        for page in all_pages(self._store.tasks, queue, limit=PAGE_MAX, results=True):
            for result in results.results_of(page):
                if result.state not in retries.RETRYABLE:
                    self._offsets[result.task_id] = self._spool.tell()
                    self._spool.write(msgspec.json.encode(result) + b"\n")
            yield from page.tasks

    def _result(self, task_id: str) -> TaskResult:
        """Return the result of a task, or of its retry."""
        if task_id in self._offsets:
            self._spool.seek(self._offsets[task_id])
            return msgspec.json.decode(self._spool.readline(), type=TaskResult)
        task = retries.current(self._store, self._store.task(task_id))
        return results.result_of(task, None, self._store.results(task.task_id))

    def _has_tasks(self, worksheet: Worksheet) -> bool:
        with suppress(ValueError):
            tasks = self._match(Table.of_worksheet(worksheet, _ANY_TASK, self._header_row))
            return any(isinstance(task, str) for task in tasks.values())
        return False

    def _match(self, table: Table) -> dict[int, str | list[str]]:
        """Return each filled row's task id, or else the cells that say why it has none, by its number."""
        if self._words is None:
            imports = sheet_rows.imports_of(table, self._stored)
        else:
            imports = [Import(table, self._stored, self._words or None)]
        rows = list(sheet_rows.rows_of(table))
        matches = [(candidate, by_row) for candidate in imports if (by_row := candidate.match(rows))]
        tasks: dict[int, str | list[str]] = {}
        for row in rows:
            task_ids = [by_row[row.number].task_id for _, by_row in matches if row.number in by_row]
            if len(task_ids) > 1:
                raise ValueError(
                    f"one row has the tasks {' and '.join(task_ids)}, from imports with different --column. "
                    "Pass the --column of the import that you want, or --column '' for one that had none"
                )
            if task_ids:
                tasks[row.number] = task_ids[0]
            elif all(candidate.lacks_text(row) for candidate, _ in matches):
                tasks[row.number] = _NO_TEXT
            elif row.number in self._hidden_rows:
                tasks[row.number] = _HIDDEN
            else:
                tasks[row.number] = (
                    _NO_TASK if all(candidate.used for candidate, _ in matches) else _NEEDS_COLUMN
                )
        return tasks

    def _answered(self) -> Iterator[tuple[list[str], list[str]]]:
        """Yield each row of the file with the cells to add, and then print the number of each state."""
        taken = {name.lower() for name in self._table.names}
        states: Counter[str] = Counter()
        with progress() as report:
            for number, cells in enumerate(self._rows, 1):
                added = []
                if number == self._table.header_row:
                    added = [f"result.{name}" if name in taken else name for name in csv_text.SHEET_COLUMNS]
                elif task := self._tasks.get(number):
                    added = self._outcome(task) if isinstance(task, str) else task
                    states[added[2]] += 1  # the state column
                    report("rows", states.total(), len(self._tasks))
                yield cells, added
        options.hint(f"Rows: {', '.join(f'{count:,} {state}' for state, count in states.items())}.")

    def _outcome(self, task_id: str) -> list[str]:
        """Return the cells of `SHEET_COLUMNS` for one task."""
        task = self._result(task_id)
        state = state_word(task.state)
        if task.state not in ENDED_STATES:
            return ["", "", state, task.task_id]
        answer = _cell_of(task.output) if task.state == "done" else ""
        error = task.error or ""
        if self._raw or (cut_to_cell(answer) == answer and cut_to_cell(error) == error):
            return [answer, error, state, task.task_id]
        error = f"shortened to fit a cell. For the whole text: tessera results {task.task_id}\n{error}"
        return [cut_to_cell(answer), cut_to_cell(error.rstrip()), f"{state} but shortened", task.task_id]

    def _joined(self, cells: list[str], added: list[str]) -> list[str]:
        """Return a row with the `added` cells after the header's last column."""
        width = len(self._table.names)
        return [*cells[:width], *[""] * (width - len(cells)), *added, *cells[width:]] if added else cells
