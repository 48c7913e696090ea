"""Add the tasks of a file: choose how to read it, report its doubts, store the tasks and print their ids."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, cast

import click

from tessera.cli.common import options
from tessera.cli.common.byte_streams import size_of
from tessera.cli.maintenance.commands import progress
from tessera.cli.tasks import plan_files
from tessera.cli.tasks.file_options import RECORDS, Reading
from tessera.core.errors import InvalidRequest
from tessera.core.limits import TASKS_PER_BATCH_MAX
from tessera.core.runtime import real_runtime
from tessera.core.text.safe_text import visible
from tessera.core.text.text_decoding import NotText
from tessera.plans.records import workbooks
from tessera.plans.records.batches import Sender, describe, encode_all, store_all
from tessera.plans.records.dependency_fields import for_store
from tessera.plans.records.sheet_rows import Template
from tessera.plans.records.tables import Table
from tessera.plans.records.task_files import FileTask, TaskFile

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.plans.model import Plan


class FileImport:
    """One run of `enqueue-batch`. `defaults` has the values for the fields that a task omits."""

    def __init__(
        self, store: Tessera, emit: Any, name: str, defaults: dict[str, Any], reading: Reading
    ) -> None:
        self._store = store
        self._sender = Sender(store)
        self._emit = emit
        self._name = name.removeprefix("@")
        self._defaults = defaults
        self._reading = reading
        self._warned: set[str] = set()

    def run(self) -> None:
        """Add the tasks, or only describe them in a dry run."""
        format = self._reading.format
        encoding = self._reading.encoding
        if (
            "queue" in self._defaults
            and self._name != "-"
            and format != RECORDS
            and Path(self._name).is_dir()
        ):
            from tessera.plans import importer

            self._add_plan(importer.read_plan(Path(self._name), format, encoding))
            return
        with _opened(self._name) as stream:
            with as_usage_error():
                file = TaskFile(
                    self._source(stream), self._name, encoding, self._defaults, raw=self._reading.raw
                )
                plan = plan_files.read(file, format, encoding) if self._is_plan(file) else None
            if plan is None:
                self._add_records(file, size_of(stream))
            else:
                self._add_plan(plan)

    def _source(self, stream: BinaryIO) -> BinaryIO | workbooks.Worksheet:
        if not workbooks.is_workbook(self._name, self._reading.worksheet):
            return stream
        with progress() as report:
            return workbooks.read(stream, self._reading.worksheet, self._may_have_tasks, report)

    def _may_have_tasks(self, worksheet: workbooks.Worksheet) -> bool:
        """Return False if a worksheet lacks a column that the import needs."""
        with suppress(ValueError):
            table = Table.of_worksheet(worksheet, self._defaults)
            return self._reading.words is None or bool(Template(self._reading.words, table).used)
        return False

    def _is_plan(self, file: TaskFile) -> bool:
        if self._reading.format:
            return self._reading.format != RECORDS
        return self._reading.mark is None and plan_files.is_plan(file, self._defaults)

    def _add_plan(self, plan: Plan, *, in_words: bool = False) -> None:
        dry_run = self._reading.dry_run
        task_ids = plan_files.enqueue(
            self._store, self._emit, plan, self._name, self._defaults, dry_run=dry_run, in_words=in_words
        )
        if not dry_run:
            self._report([task_ids])

    def _tasks(self, file: TaskFile) -> Iterator[FileTask]:
        return file.tasks()

    def _add_records(self, file: TaskFile, size: int | None) -> None:
        tasks = _for_store(self._tasks(file))
        first = list(islice(tasks, TASKS_PER_BATCH_MAX + 1))
        self._prepare(file, first)
        if self._reading.dry_run:
            describe(chain(first, tasks), self._emit if options.wants_json() else None)
        elif self._reading.mark is None and len(first) <= TASKS_PER_BATCH_MAX:
            self._report([self._sender.send(encode_all(first))])
        else:
            with closing(self._store_many(chain(first, tasks), file, size)) as batches:
                self._report(batches)
        self._warn(file)
        self._sender.require_no_conflicts()

    def _prepare(self, file: TaskFile, first: list[FileTask]) -> None:
        """Report how the beginning of the file was read, before anything is stored."""
        if not first:
            self._warn(file)
            rows = "" if file.table is None else ": add one row per task below the header"
            raise InvalidRequest(f"the file contains no tasks{rows}")
        if file.table is not None and not self._reading.words:
            names = visible(", ".join(file.table.brief_names)) or "none"
            click.echo(f"Input fields, from the header in row {file.table.header_row}: {names}", err=True)
        self._warn(file)

    def _warn(self, file: TaskFile) -> None:
        for warning in file.warnings:
            if warning not in self._warned:
                click.echo(f"warning: {warning}", err=True)
                self._warned.add(warning)

    def _store_many(
        self, tasks: Iterator[FileTask], file: TaskFile, size: int | None
    ) -> Generator[list[str]]:
        """Store the tasks in batches with a progress bar, and yield each batch's ids once it is stored."""
        run, stored = self._reading.mark or (real_runtime().new_id("t_"), 0)
        if self._reading.mark is None:
            message = f"More than {TASKS_PER_BATCH_MAX:,} tasks are stored in batches."
            click.echo(f"{message} If this run is interrupted, resume it with --continue {run}", err=True)
        with progress() as report, closing(store_all(self._sender, tasks, run, stored)) as batches:
            for task_ids in batches:
                yield task_ids
                stored += len(task_ids)
                if file.worksheet:
                    report(f"{stored:,} tasks", stored, len(file.worksheet.rows))
                else:
                    report(f"{stored:,} tasks", file.text.bytes_read, size or 0)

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


def _opened(name: str) -> BinaryIO:
    try:
        return cast(BinaryIO, click.open_file(name, "rb"))
    except OSError as error:
        raise click.BadParameter(f"cannot read {name}: {error.strerror}", param_hint="'FILE'") from error


def _for_store(tasks: Iterator[FileTask]) -> Iterator[FileTask]:
    with as_usage_error():
        for entry in tasks:
            task = for_store(entry.task)
            yield entry if task is entry.task else entry._replace(task=task)


@contextmanager
def as_usage_error(parameter: str = "FILE") -> Iterator[None]:
    """Turn a decoding or parsing error in the `with` block into a usage error about `parameter`."""
    try:
        yield
    except NotText as error:
        message = f"{error}, or specify its encoding, such as --encoding cp1252"
        raise click.BadParameter(message, param_hint=repr(parameter)) from error
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint=repr(parameter)) from error
