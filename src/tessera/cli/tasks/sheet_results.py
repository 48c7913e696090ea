"""`tessera results --sheet`: copy a sheet, and add each row's answer or error."""

from __future__ import annotations

import codecs
import csv
import re
from collections import Counter
from itertools import tee
from typing import BinaryIO, Final

from tessera.cli.common import csv_cells, options
from tessera.cli.tasks import result_formats, retries, sheet_rows, task_tables
from tessera.core.states import ENDED_STATES, state_word
from tessera.core.text import terminal_text, text_decoding
from tessera.library import Tessera, queue_results

CELL_BYTES_MAX: Final = 64_000  # in UTF-16, of which Excel's cells hold 65,534
_STAYS: Final = re.compile(r"'.*|[-+][\d\s.,%]*", re.DOTALL)  # already escaped, or a number in any locale


def write(
    store: Tessera,
    imports: list[sheet_rows.Rows],
    sheet: text_decoding.TextReader,
    file: BinaryIO,
    *,
    raw: bool,
) -> None:
    """Write the sheet with its own separator, and with the byte order mark that Excel needs for UTF-8.

    Raise `ValueError` if the sheet is invalid, or does not belong to exactly one of the imports.
    """
    lines, copy = tee(sheet.lines())  # a table strips its cells, so the output is taken from the copy
    table = task_tables.Table(lines, dict.fromkeys(task_tables.REQUIRED))
    text = codecs.getwriter("utf-8" if raw else "utf-8-sig")(file)
    seen: Counter[str] = Counter()
    states: Counter[str] = Counter()
    for (number, cells), original in zip(
        table.rows, csv.reader(copy, delimiter=table.separator), strict=True
    ):
        added = []
        if number == table.header_row:
            added = [
                f"result.{name}" if name in map(str.lower, table.names) else name
                for name in sheet_rows.RESULT_COLUMNS
            ]
        elif number > table.header_row and any(cells):
            added = _outcome(store, imports, sheet_rows.row_key(table, cells, seen), raw=raw)
            states[added[2]] += 1
        row = _joined(original, added, len(table.names), raw=raw)
        text.write(
            csv_cells.line(map(terminal_text.escape_controls, row) if file.isatty() else row, table.separator)
        )
    if states.keys() <= {"no task"}:
        raise ValueError(
            "the queue has no task for any row. Pass the file that you added with `enqueue --file` and "
            "either --column or --format sheet"
        )
    options.hint(f"Rows: {', '.join(f'{count:,} {state}' for state, count in states.items())}.")


def _outcome(store: Tessera, imports: list[sheet_rows.Rows], key: str, *, raw: bool) -> list[str]:
    """Return the cells of `RESULT_COLUMNS` for one row."""
    task_ids = [rows[key][0] for rows in imports if key in rows]
    if len(task_ids) > 1:
        raise ValueError(
            f"one row has the tasks {' and '.join(task_ids)}, from imports with different --column. "
            "Pass the --column of the import that you want, or --column '' for one that had none"
        )
    if not task_ids:
        return ["", "the row was not added as it is now, or its task was removed or moved", "no task", ""]
    task = retries.current(store, store.task(task_ids[0]))
    if task.state not in ENDED_STATES:
        return ["", "", state_word(task.state), task.task_id]
    result = queue_results.result_of(task, None, store.results(task.task_id))
    answer = result_formats.cell_of(result.output) if task.state == "done" else ""
    error = result.error or ""
    if raw or (_cut(answer) == answer and _cut(error) == error):
        return [answer, error, state_word(task.state), task.task_id]
    error = f"shortened to fit a cell. For the whole text: tessera results {task.task_id}\n{error}".rstrip()
    return [_cut(answer), _cut(error), f"{state_word(task.state)} but shortened", task.task_id]


def _cut(text: str) -> str:
    return text.encode("utf-16-le")[:CELL_BYTES_MAX].decode("utf-16-le", errors="ignore")


def _joined(cells: list[str], added: list[str], width: int, *, raw: bool) -> list[str]:
    """Return a row with the `added` cells after its first `width` columns."""
    if not raw:
        cells = [cell if _STAYS.fullmatch(cell) else csv_cells.escape(cell) for cell in cells]
        added = [*map(csv_cells.escape, added)]
    return [*cells[:width], *[""] * (width - len(cells)), *added, *cells[width:]] if added else cells
