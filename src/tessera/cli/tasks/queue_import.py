"""`tessera enqueue QUEUE --file FILE`: add the rows, objects, lines or plan items of a file to one queue."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, Final

import click

from tessera.cli.common import command_lines, options, queue_names
from tessera.cli.tasks import plan_files, retries
from tessera.cli.tasks.file_import import FileImport
from tessera.cli.tasks.file_options import LINES, RECORDS, SHEET, Reading
from tessera.core import text_tasks
from tessera.core.limits import PAGE_MAX
from tessera.core.operations.paging import all_items
from tessera.core.states import state_word
from tessera.library import Tessera
from tessera.monitoring.queue_advice import APP_WORKER, has_app
from tessera.plans.model import Plan
from tessera.plans.records import csv_cells, sheet_rows, workbooks
from tessera.plans.records.tables import Table
from tessera.plans.records.task_files import TABLES, FileTask, TaskFile

IDS_SHOWN_MAX: Final = 10
_PLAN_FIELDS: Final = frozenset({"queue", "kind", "effect_class", "recipient"})


class QueueImport(FileImport):
    """An import that creates its queue, adds text as tasks in words, and asks if a header may be missing.

    With `waits`, the ids are collected in `task_ids` instead of being printed.
    """

    def __init__(
        self, store: Tessera, emit: Any, name: str, defaults: dict[str, Any], reading: Reading, *, waits: bool
    ) -> None:
        super().__init__(store, emit, name, defaults, reading)
        self._queue = defaults["queue"]
        self._waits = waits
        self._count = reading.mark[1] if reading.mark else 0
        self._is_sheet = reading.words is not None or reading.format == SHEET
        self._earlier: dict[str, str] = {}  # the states, by task id, of stored rows not yet seen in the file
        self._repeated: Counter[str] = Counter()  # the file's rows that were already stored, by state
        self.task_ids: list[str] = []

    def _is_lines(self, file: TaskFile) -> bool:
        if self._reading.format or self._is_sheet:
            return self._reading.format == LINES and not self._is_sheet
        return plan_files.is_plan(file, self._defaults) and plan_files.is_plain_list(file)

    def _is_plan(self, file: TaskFile) -> bool:
        return not (self._is_sheet or self._is_lines(file)) and super()._is_plan(file)

    def _add_plan(self, plan: Plan, *, in_words: bool = True) -> None:
        if flags := command_lines.flags_of(self._defaults.keys() - _PLAN_FIELDS | {"words"}):
            raise click.UsageError(f"{self._name} is a plan ({plan.format}): omit {flags}")
        self._create_queue()
        super()._add_plan(plan, in_words=in_words)

    def _tasks(self, file: TaskFile) -> Iterator[FileTask]:
        for entry in _lines(file) if self._is_lines(file) else self._records(file):
            place, task, _ = entry
            if self._earlier and task.get("task_id") in self._earlier:
                self._repeated[self._earlier.pop(task["task_id"])] += 1
            if isinstance(task, str) and task.strip():
                yield FileTask(place, self._defaults | text_tasks.fields(task, self._defaults.get("labels")))
            elif isinstance(task, dict) and task["queue"] != self._queue:
                raise ValueError(
                    f"{place} is for the queue {task['queue']!r}. If that field is an input, rename it."
                    f"\nTo add each task to the queue that it names: {self._batch_command()}"
                )
            else:
                yield entry

    def _batch_command(self) -> str:
        kind = self._defaults["kind"]
        return command_lines.command("enqueue-batch", self._name, "--queue", self._queue, "--kind", kind)

    def _records(self, file: TaskFile) -> Iterator[FileTask]:
        table = file.open_table()
        if self._is_sheet:
            if table is None or self._reading.format not in (None, RECORDS, SHEET):
                raise ValueError("--column and --format sheet need a CSV or .xlsx file with a header row")
            is_new = all(queue.name != self._queue for queue in self._store.queues())
            tasks = () if is_new else all_items(self._store.tasks, self._queue, limit=PAGE_MAX)
            sheet = sheet_rows.Import(table, sheet_rows.stored_among(tasks), self._reading.words)
            if sheet.stored and self._reading.words is None and csv_cells.has_answers(table.names):
                raise ValueError(
                    "this sheet has the columns of `results --sheet`, so every row would run again. "
                    "Add the new rows to the original file, or use another queue"
                )
            self._earlier = {row.task_id: row.state for row in sheet.stored}
            return sheet.tasks()
        if table is not None and not self._reading.format and self._may_lack_header(table):
            raise click.UsageError(
                f"row {table.header_row} of the file could be a header or a task.\n"
                f"If each line is a task: {command_lines.repeated('--format', LINES)}\n"
                f"If that row names the columns: {command_lines.repeated('--format', RECORDS)}"
            )
        return file.tasks()

    def _may_lack_header(self, table: Table) -> bool:
        return not self._name.lower().endswith(TABLES) or table.odd_name is not None

    def _prepare(self, file: TaskFile, first: list[FileTask]) -> None:
        super()._prepare(file, first)
        if file.table is not None and not self._is_sheet:
            options.hint("Workers get these as JSON. To give a model only one column, use --column NAME.")
        self._create_queue()

    def _create_queue(self) -> None:
        if not self._reading.dry_run:
            queue_names.create_if_missing(self._store, self._queue)

    def _report(self, batches: Iterable[list[str]]) -> None:
        """Print the ids for a program, and only their number for a person."""
        if self._waits or (sys.stdout.isatty() and not options.wants_json()):
            self.task_ids = [task_id for batch in batches for task_id in self._counted(batch)]
        else:
            super()._report(map(self._counted, batches))
        new = self._count - self._repeated.total()
        options.hint(f"Stored {new:,} task{'s' * (new != 1)} in the queue {self._queue}.")
        self._hint_at_earlier_rows()
        self._hint_at_missing_rows()
        if self._is_sheet:
            self._hint_at_answers()

    def _hint_at_earlier_rows(self) -> None:
        if self._repeated:
            states = ", ".join(f"{count:,} {state_word(state)}" for state, count in self._repeated.items())
            options.hint(f"Rows that were already there, and were not added again: {states}.")
        for word in (state_word(state) for state in retries.RETRYABLE if self._repeated[state]):
            options.hint(
                f"Retry the queue's {word} tasks{', except dismissed ones' if word == 'failed' else ''}: "
                + command_lines.command("retry", self._queue, "--state", word)
            )
        if self._count > self._repeated.total() and "dead" in self._earlier.values():
            options.hint(
                "If you have corrected a failed row, its old task stays failed. "
                "Dismiss it with `tessera tasks dismiss TASK`."
            )

    def _hint_at_missing_rows(self) -> None:
        """Name the queued rows that an edited sheet no longer has. They may belong to another sheet."""
        queued = [task_id for task_id, state in self._earlier.items() if state == "ready"]
        if queued and self._repeated:
            ids = queued if len(queued) <= IDS_SHOWN_MAX else ["TASK"]
            shown = command_lines.command("tasks", "cancel", *ids)
            options.hint(
                f"Earlier rows that are not in this file, and will still run: {len(queued):,}.\n"
                f"If you have corrected or deleted them, cancel them: {shown}"
            )

    def _hint_at_answers(self) -> None:
        program = ["claude", "-p"] if self._reading.words else ["COMMAND"]
        encoding = ["--encoding", self._reading.encoding] if self._reading.encoding else []
        worksheet = ["--worksheet", self._reading.worksheet] if self._reading.worksheet else []
        suffix = "xlsx" if workbooks.is_workbook(self._name) else "csv"
        sheet = ["--sheet", self._name, *encoding, *worksheet, "-o", f"{self._queue}-answers.{suffix}"]
        is_for_app = has_app(self._store, self._queue)
        work = APP_WORKER if is_for_app else ("work", self._queue, "--drain", "--", *program)
        options.hint(
            f"Run the tasks: {command_lines.command(*work)}\n"
            f"Get the answers: {command_lines.command('results', self._queue, *sheet)}"
        )

    def _counted(self, task_ids: list[str]) -> list[str]:
        self._count += len(task_ids)
        return task_ids


def _lines(file: TaskFile) -> Iterator[FileTask]:
    for number, line in enumerate(file.lines(), 1):
        if words := line.strip():
            yield FileTask(f"line {number}", words)
