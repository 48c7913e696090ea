"""Add the tasks of a file, for `enqueue-batch` and `enqueue --file`, and print what was read and stored.

A file is either a plan (a checklist or an issue export, whose items can depend on each other) or records (one
task per row, object or line). A large file is stored in batches, and its `mark` says where an interrupted run
resumes: the prefix of its task ids, and the number stored.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Any, ClassVar, Final

import click

from tessera.cli.common import command_lines, options, own_outputs, unknown_names
from tessera.cli.common.byte_streams import progress, size_of
from tessera.cli.tasks import retries
from tessera.cli.tasks.file_options import Reading
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import TASKS_PER_BATCH_MAX
from tessera.core.runtime import real_runtime
from tessera.core.states import state_word
from tessera.core.text.safe_text import visible
from tessera.core.text.text_decoding import NotText
from tessera.library import Tessera
from tessera.plans.importer import LINES, RECORDS, Importer, Records
from tessera.plans.model import Plan
from tessera.plans.records import row_choices, workbooks
from tessera.plans.records.batches import Sender, validated
from tessera.plans.records.task_files import FileTask, TaskFile

IDS_SHOWN_MAX: Final = 10
_PLAN_FIELDS: Final = frozenset({"queue", "kind", "effect_class", "recipient"})
_say: Final = partial(click.echo, err=True)


class FileImport:
    """One run of `enqueue-batch`. `defaults` has the values for the fields that a task omits."""

    _FOR_ONE_QUEUE: ClassVar[bool] = False

    def __init__(
        self, store: Tessera, emit: Any, name: str, defaults: dict[str, Any], reading: Reading
    ) -> None:
        self._store = store
        self._sender = Sender(store, _say)
        self._emit = emit
        self._name = name.removeprefix("@")
        self._defaults = defaults
        self._reading = reading
        self._warned: set[str] = set()
        self._importer = Importer(
            name=self._name,
            defaults=defaults,
            for_one_queue=self._FOR_ONE_QUEUE,
            format=reading.format,
            encoding=reading.encoding,
            worksheet=reading.worksheet,
            raw=reading.raw,
            column=reading.words,
            header_row=reading.header_row,
            row_choices={row_choices.HIDDEN: reading.hidden_rows, row_choices.SUMMARY: reading.summary_rows},
            is_resumed=reading.mark is not None,
            progress=progress,
        )

    def run(self) -> None:
        """Add the tasks, or only describe them in a dry run."""
        with ExitStack() as open_files:
            with as_usage_error():
                content = open_files.enter_context(self._importer.opened(self._store))
            if not self._reading.dry_run:
                own_outputs.forget(Path(self._name))
            if isinstance(content, Plan):
                self._add_plan(content)
            else:
                self._add_records(content)

    def _add_plan(self, plan: Plan) -> None:
        from tessera.cli.common import plan_readings
        from tessera.plans import matching, preview, storing, tasks
        from tessera.team.supervisor.advice import Advice
        from tessera.team.supervisor.reruns import Reruns

        if "queue" not in self._defaults:
            raise click.UsageError(
                f"{self._name} is a plan ({plan.format}): pass --queue to choose its queue"
            )
        queue = self._defaults["queue"]
        plan = plan_readings.settled(plan, partial(matching.stored_unasked, self._store, plan, queue))
        planned = tasks.for_plain_workers(
            plan, self._name, self._defaults, _say, in_words=self._FOR_ONE_QUEUE
        )
        history = Reruns(self._store, plan, queue, None, Advice(), ()).history
        if self._reading.dry_run:
            counts = storing.compare(self._store, plan, planned, queue, history)
            if options.wants_json():
                self._emit({"tasks": [task.request for task in planned]})
            else:
                click.echo(preview.tree(plan, planned, counts))
            _say(preview.summary(self._name, plan, planned, counts))
            return
        counts = storing.store(self._store, plan, planned, queue, history)
        for line in (*preview.warnings(plan), preview.summary(self._name, plan, planned, counts)):
            _say(line)
        stored = (task for task in planned if counts.statuses[task.item] is not storing.Status.HELD)
        self._report([[task.task_id for task in stored]])

    def _add_records(self, records: Records) -> None:
        rest = self._tasks(records)
        first = list(islice(rest, TASKS_PER_BATCH_MAX + 1))
        if len(first) > TASKS_PER_BATCH_MAX:
            with as_usage_error():
                self._importer.ask_ahead(records, self._store)
        self._prepare(records.file, first)
        if self._reading.dry_run:
            self._describe(map(validated, chain(first, rest)))
        elif self._reading.mark is None and len(first) <= TASKS_PER_BATCH_MAX:
            self._report([self._sender.store_atomically(first)])
        else:
            with closing(self._store_many(chain(first, rest), records)) as batches:
                self._report(batches)
        self._warn(records.file)
        for note in records.file.choices.notes():
            _say(note)
        self._sender.require_no_conflicts()

    def _tasks(self, records: Records) -> Iterator[FileTask]:
        with as_usage_error():
            yield from records.tasks

    def _prepare(self, file: TaskFile, first: list[FileTask]) -> None:
        """Report how the beginning of the file was read, before anything is stored."""
        if not first:
            self._warn(file)
            if notes := file.choices.notes():
                raise InvalidRequest(f"the file contains no other tasks. {' '.join(notes)}")
            rows = "" if file.table is None else ": add one row per task below the header"
            raise InvalidRequest(f"the file contains no tasks{rows}")
        if file.table is not None and not self._reading.words:
            names = visible(", ".join(file.table.brief_names)) or "none"
            _say(f"Input fields, from the header in row {file.table.header_row}: {names}")
            if file.table.option_names:
                _say(f"Task options, which are not input: {visible(', '.join(file.table.option_names))}")
        self._warn(file)

    def _warn(self, file: TaskFile) -> None:
        for warning in file.warnings:
            if warning not in self._warned:
                _say(f"warning: {warning}")
                self._warned.add(warning)

    def _describe(self, tasks: Iterator[FileTask]) -> None:
        """Print the tasks for `--dry-run`, each with its line or row, or else as one JSON document."""
        if options.wants_json():
            self._emit({"tasks": [entry.task for entry in tasks]})
            return
        for entry in tasks:
            click.echo(f"{entry.place}: {visible(strict_json(entry.task, entry.place).decode())}")

    def _store_many(self, tasks: Iterator[FileTask], records: Records) -> Generator[list[str]]:
        """Store the tasks in batches with a progress bar, and yield each batch's ids once it is stored."""
        file = records.file
        size = size_of(records.stream) or 0
        id_prefix, stored = self._reading.mark or (real_runtime().new_id("t_"), 0)
        if self._reading.mark is None:
            message = f"More than {TASKS_PER_BATCH_MAX:,} tasks are stored in batches."
            _say(f"{message} If this run is interrupted, resume it with --continue {id_prefix}")
        with (
            progress() as report,
            closing(self._sender.store_in_batches(tasks, id_prefix, stored)) as batches,
        ):
            for task_ids in batches:
                yield task_ids
                stored += len(task_ids)
                if file.worksheet:
                    report(f"{stored:,} tasks", stored, len(file.worksheet.rows))
                else:
                    report(f"{stored:,} tasks", file.text.bytes_read, size)

    def _report(self, batches: Iterable[list[str]]) -> None:
        """Print the ids as they are stored. The JSON document is complete even after an error."""
        before, between, after = ('{"task_ids":[', ",", "]}\n") if options.wants_json() else ("", "\n", "\n")
        click.echo(before, nl=False)
        try:
            for number, task_ids in enumerate(batches):
                shown = [f'"{task_id}"' for task_id in task_ids] if before else task_ids
                click.echo((between if number else "") + between.join(shown), nl=False)
        finally:
            click.echo(after, nl=False)


class QueueImport(FileImport):
    """One run of `enqueue QUEUE --file`, which also creates the queue and suggests what to do next.

    With `waits`, the ids are collected in `task_ids` instead of being printed.
    """

    _FOR_ONE_QUEUE = True

    def __init__(
        self, store: Tessera, emit: Any, name: str, defaults: dict[str, Any], reading: Reading, *, waits: bool
    ) -> None:
        super().__init__(store, emit, name, defaults, reading)
        self._queue = defaults["queue"]
        self._waits = waits
        self._count = reading.mark[1] if reading.mark else 0
        self._earlier: dict[str, str] = {}  # the states, by task id, of stored rows not yet seen in the file
        self._repeated: Counter[str] = Counter()  # the file's rows that were already stored, by state
        self.task_ids: list[str] = []

    def _add_plan(self, plan: Plan) -> None:
        if flags := command_lines.flags_of(self._defaults.keys() - _PLAN_FIELDS | {"words"}):
            raise click.UsageError(f"{self._name} is a plan ({plan.format}): omit {flags}")
        self._create_queue()
        super()._add_plan(plan)

    def _tasks(self, records: Records) -> Iterator[FileTask]:
        if records.unclear_header_row:
            raise click.UsageError(
                f"row {records.unclear_header_row} of the file could be a header or a task.\n"
                f"If each line is a task: {command_lines.repeated('--format', LINES)}\n"
                f"If that row names the columns: {command_lines.repeated('--format', RECORDS)}"
            )
        self._earlier = records.stored_rows
        with as_usage_error():
            for entry in records.tasks:
                place, task, _ = entry
                if self._earlier and task.get("task_id") in self._earlier:
                    self._repeated[self._earlier.pop(task["task_id"])] += 1
                if isinstance(task, dict) and task["queue"] != self._queue:
                    flags = ("--queue", self._queue, "--kind", self._defaults["kind"])
                    raise ValueError(
                        f"{place} is for the queue {task['queue']!r}. If that field is an input, rename it."
                        "\nTo add each task to the queue that it names: "
                        + command_lines.command("enqueue-batch", self._name, *flags)
                    )
                yield entry

    def _prepare(self, file: TaskFile, first: list[FileTask]) -> None:
        if first and file.table is not None and file.table.has_doubtful_kind:
            self._require_known_kind(first[0].task["kind"])
        super()._prepare(file, first)
        if file.table is not None and not self._importer.is_sheet:
            options.hint("Workers get these as JSON. To give a model only one column, use --column NAME.")
        self._create_queue()

    def _require_known_kind(self, kind: str) -> None:
        """Ask what a `kind` column means, unless the user or the queue's earlier tasks have settled that."""
        if self._reading.format or self._reading.words or self._reading.mark:
            return
        with suppress(TesseraError):  # the queue may be new, or the API key may be unable to read it
            if self._store.tasks(self._queue, kind=kind, limit=1).tasks:
                return
        raise click.UsageError(
            f"the column `kind` could be data, or could choose each task's worker, as in {visible(kind)!r}.\n"
            "If it is data that workers need, rename the column.\n"
            f"If it has the tasks' kinds: {command_lines.repeated('--format', RECORDS)}"
        )

    def _create_queue(self) -> None:
        if not self._reading.dry_run:
            unknown_names.create_if_missing(self._store, self._queue)

    def _report(self, batches: Iterable[list[str]]) -> None:
        """Print the ids for a program, and only their number for a person."""
        if self._waits or (sys.stdout.isatty() and not options.wants_json()):
            self.task_ids = [task_id for batch in batches for task_id in self._counted(batch)]
        else:
            super()._report(map(self._counted, batches))
        new = self._count - self._repeated.total()
        options.hint(f"Stored {new:,} task{'' if new == 1 else 's'} in the queue {self._queue}.")
        self._hint_at_earlier_rows()
        self._hint_at_missing_rows()
        if self._importer.is_sheet:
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
        from tessera.monitoring.queue_advice import APP_WORKER, has_app

        program = ["claude", "-p"] if self._reading.words else ["COMMAND"]
        encoding = ["--encoding", self._reading.encoding] if self._reading.encoding else []
        worksheet = ["--worksheet", self._reading.worksheet] if self._reading.worksheet else []
        suffix = "xlsx" if workbooks.is_workbook(self._name) else "csv"
        header = ["--header-row", str(self._reading.header_row)] if self._reading.header_row else []
        sheet = [
            "--sheet",
            self._name,
            *encoding,
            *worksheet,
            *header,
            "-o",
            f"{self._queue}-answers.{suffix}",
        ]
        is_for_app = has_app(self._store, self._queue)
        work = APP_WORKER if is_for_app else ("work", self._queue, "--drain", "--", *program)
        options.hint(
            f"Run the tasks: {command_lines.command(*work)}\n"
            f"Get the answers: {command_lines.command('results', self._queue, *sheet)}"
        )

    def _counted(self, task_ids: list[str]) -> list[str]:
        self._count += len(task_ids)
        return task_ids


@contextmanager
def as_usage_error(parameter: str = "FILE") -> Iterator[None]:
    """Turn a decoding or parsing error in the `with` block into a usage error about `parameter`."""
    try:
        yield
    except row_choices.Unclear as error:
        commands = [f"{effect}: {command_lines.repeated(*flags)}" for effect, flags in error.choices.items()]
        raise click.UsageError("\n".join([f"{error}.", *commands])) from error
    except NotText as error:
        message = f"{error}, or specify its encoding, such as --encoding cp1252"
        raise click.BadParameter(message, param_hint=repr(parameter)) from error
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint=repr(parameter)) from error
