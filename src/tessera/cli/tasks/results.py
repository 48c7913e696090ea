"""`tessera results`: print or export results as text, CSV, .xlsx or JSON Lines.

`form` is the name of a writer in `result_formats.WRITERS`. A retry is stored as a new task, so one of the
user's tasks can have several tries.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, cast

import click

from tessera.cli.common import byte_streams, options
from tessera.cli.common.command_lines import command, flags_of, with_option
from tessera.cli.common.unknown_names import expand_task_id, is_unknown_task
from tessera.cli.tasks import file_options, retries
from tessera.cli.tasks.waiting_hints import start_command
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.states import ENDED_STATES, STATES, state_word
from tessera.monitoring import queue_advice

if TYPE_CHECKING:
    from tessera.api.results import TaskResult
    from tessera.library import Tessera
    from tessera.models import TaskView

FORMATS: Final = {".csv": "csv", ".xlsx": "xlsx", ".json": "json", ".jsonl": "json", ".ndjson": "json"}
# Programs that open such files could not read text. Any other extension gets text.
UNSUPPORTED: Final = (
    ".xlsm", ".xls", ".ods", ".numbers", ".parquet", ".arrow", ".feather", ".sqlite", ".pdf",
    ".docx", ".odt", ".zip", ".gz",
)  # fmt: skip


@click.command()
@click.argument("name", metavar="[QUEUE|TASK]", required=False, shell_complete=options.complete_queues)
@click.option(
    "--state",
    "states",
    type=options.STATE,
    multiple=True,
    help="Only this state. Repeatable. Default: done, failed and cancelled.",
)
@click.option("--kind", help="Only this kind.")
@click.option("--csv", "form", flag_value="csv", help="Output CSV with a column per output field.")
@click.option(
    "--raw", is_flag=True, help="Print CSV for programs: do not escape cells that look like formulas."
)
@click.option("--json", "form", flag_value="json", help="Output one line of JSON per task.")
@click.option(
    "--output",
    "-o",
    "target",
    default=byte_streams.STANDARD,
    metavar="FILE",
    type=click.Path(dir_okay=False),
    help="Write to this file. Its extension (.csv, .xlsx, .jsonl, .txt) selects the format.",
)
@click.option("--force", is_flag=True, help="Replace the --output file even if it is your own.")
@click.option(
    "--sheet",
    type=click.Path(exists=True, dir_okay=False, allow_dash=True),
    metavar="FILE",
    help="Output this CSV or .xlsx file, which `enqueue --column` added, with each row's answer.",
)
@click.option(
    "--column",
    "words",
    type=options.TEXT,
    metavar="COLUMN",
    help="Choose between imports of the --sheet, by their --column.",
)
@file_options.source_options
@options.takes_store
def results(
    store: Tessera,
    name: str | None,
    states: tuple[str, ...],
    kind: str | None,
    form: str | None,
    raw: bool,
    target: str,
    force: bool,
    sheet: str | None,
    words: str | None,
    encoding: str | None,
    worksheet: str | None,
    header_row: int | None,
) -> None:
    """Print or export the results of a queue, one task, or all queues.

    Each task that has ended is shown with its whole output or error. A retried task is shown once.

    CSV and JSON also have a row for each earlier try, whose "requeued_as" is the id of its retry. In CSV,
    each output field has its own column, and each input field has a column named brief.NAME. An output that
    is not a JSON object goes into the column "output".

    With --sheet, every row of that file is kept in its place, and gets the columns "answer", "error", "state"
    and "task". The file itself does not change.

    --output replaces its own earlier files, unless you have edited them. Any other file needs --force.

    CSV is safe to open in a spreadsheet: text that starts with =, +, - or @ gets a leading apostrophe.
    An .xlsx file has the same columns, and stores such text unchanged, as text.

    \b
    Example:
      tessera results builds
      tessera results t_0198c2
      tessera results builds --state done --output builds.csv
      tessera results jobs --sheet prompts.xlsx --output answers.xlsx
      tessera results builds --json | jq -r 'select(.state == "dead") | .error'
    """
    from tessera.cli.tasks import result_formats

    form = _format(form, target, raw=raw)
    if sheet is not None:
        if not name or states or kind or form == "json":
            raise click.UsageError("--sheet needs a queue, and writes every row: omit filters and JSON")
        reading = file_options.Reading(
            encoding=encoding, worksheet=worksheet, raw=raw, words=words, header_row=header_row
        )
        _write_sheet(store, name, sheet, reading, target, form, force=force)
        return
    if flags := flags_of(["words", "encoding", "worksheet", "header_row"]):
        raise click.UsageError(f"{flags} can be used only with --sheet")
    task = _named_task(store, name) if name else None
    if task is None:
        wanted = states or sorted(ENDED_STATES, key=STATES.index)
        task_results = _results(store, name, wanted, kind, once=form == "text")
    elif states or kind:
        raise click.UsageError(f"filters need a queue. For this task: {command('results', task.task_id)}")
    else:
        task_results = result_of_task(store, task)
    first = list(islice(task_results, 1))
    with byte_streams.opened_sparing(target, force=force) as file:
        result_formats.WRITERS[form](chain(first, task_results), codecs.getwriter("utf-8")(file))
        file.flush()
    if form != "text":
        return
    if target != byte_streams.STANDARD:
        options.hint(f"Saved {target} as plain text. The other formats are .csv, .xlsx and .jsonl.")
    if task is not None:
        _hint_at_unfinished_task(task)
    elif not (states or kind):
        _hint_at_unfinished_tasks(store, name, is_empty=not first)
    elif not first:
        options.hint(f"No results match. See all: {command('results', *filter(None, [name]))}")


def _write_sheet(
    store: Tessera,
    queue: str,
    sheet: str,
    reading: file_options.Reading,
    target: str,
    form: str,
    *,
    force: bool,
) -> None:
    import tempfile

    from tessera.cli.tasks import file_import, result_formats

    are_files = byte_streams.STANDARD not in (target, sheet) and Path(target).exists()
    if are_files and Path(target).samefile(sheet):
        raise click.UsageError(
            "--output would replace the sheet, which later exports need: choose another file"
        )
    with (
        file_import.as_usage_error("--sheet"),
        click.open_file(sheet, "rb") as source,
        byte_streams.opened_sparing(target, force=force) as file,
        tempfile.TemporaryFile() as spool,
    ):
        answered = result_formats.AnsweredSheet(store, queue, cast(BinaryIO, source), sheet, reading, spool)
        if form == "xlsx":
            answered.write_workbook(file)
        else:
            answered.write_csv(file)
        file.flush()


def _format(chosen: str | None, target: str, *, raw: bool) -> str:
    """Return the name of the writer to use. A flag takes precedence over the file's extension."""
    suffix = Path(target).suffix.lower()
    form = chosen or FORMATS.get(suffix, "csv" if raw else "text")
    if form == "text" and suffix in UNSUPPORTED:
        raise click.UsageError(
            f"cannot write {suffix} files, only .csv, .xlsx, .jsonl and text.\n"
            f"For a spreadsheet: {_spreadsheet_command(target)}"
        )
    return "raw csv" if raw and form == "csv" else form


def _named_task(store: Tessera, name: str) -> TaskView | None:
    """Return the task with the id `name`, or its retry. Return None if `name` is a queue."""
    try:
        store.tasks(name, limit=1)
    except (NotFound, Forbidden, InvalidRequest):
        # Only generated ids can be abbreviated, so that a mistyped queue never selects a task.
        task_id = expand_task_id(store, name) if name.startswith("t_") or name.lstrip("#").isdigit() else name
        if is_unknown_task(store, task_id) and not name.startswith("t_"):
            raise
        return retries.current(store, store.task(task_id))
    return None


def result_of_task(store: Tessera, task: TaskView) -> Iterator[TaskResult]:
    """Yield the task's result, if it has ended."""
    from msgspec.structs import replace

    from tessera.api.results import result_of

    if task.state in ENDED_STATES:
        result = result_of(task, None, store.results(task.task_id))
        yield replace(result, title=store.handover(task.task_id).title)


def _results(
    store: Tessera, queue: str | None, states: Sequence[str], kind: str | None, *, once: bool
) -> Iterator[TaskResult]:
    """Yield each task's result, grouped by state and oldest first. With `once`, omit a task's other tries."""
    from tessera.api.results import results_of

    listing = retries.Listing()
    for state in states:
        after: str | None = None
        while True:
            page = store.tasks(queue, state, kind, limit=PAGE_MAX, after=after, results=True)
            # Both calls list tasks in the same order, so they can share the cursor.
            overview = store.overview(
                queue, state, kind, limit=len(page.tasks) if page.next else PAGE_MAX, after=after
            )
            for task, result in zip(page.tasks, results_of(page, overview.tasks), strict=True):
                if not once or listing.shows(
                    task.task_id, task.state, retried_as=result.requeued_as, retry_of=task.requeued_from
                ):
                    yield result
            after = page.next
            if after is None:
                break


def _hint_at_unfinished_task(task: TaskView) -> None:
    """Explain why a task has no result yet, if it is unfinished."""
    if task.state not in ENDED_STATES:
        state = "waiting" if task.wait_reason else state_word(task.state)
        options.hint(f"No result yet: the task is {state}.")
        options.hint(f"Watch it: {command('logs', task.task_id, '--follow')}")


def _hint_at_unfinished_tasks(store: Tessera, queue: str | None, *, is_empty: bool) -> None:
    """Count the unfinished tasks of `queue`, or of all queues. Also explain an empty list of results."""
    with suppress(TesseraError):  # the results have been printed
        counts = [
            health.as_shown() for name, health in store.health().queues.items() if queue in (None, name)
        ]
        queued = sum(health.ready for health in counts)
        running = sum(health.leased for health in counts)
        numbers = {"queued": queued, "running": running, "waiting": sum(health.waiting for health in counts)}
        unfinished = ", ".join(f"{number:,} {state}" for state, number in numbers.items() if number)
        if unfinished:
            options.hint(f"No results yet: {unfinished}." if is_empty else f"\nNot finished: {unfinished}.")
            if queue and queued and not running and _needs_worker(store, queue, queued):
                if unknown := queue_advice.unknown_kinds(store, queue):
                    options.hint(f"Some will wait, because {queue_advice.describe_unknown(unknown)}.")
                else:
                    options.hint(f"If no worker is running, start one: {start_command(store, queue)}")
            else:
                options.hint(f"See what is happening: {command('status')}")
        elif is_empty:
            enqueue = command("enqueue", queue or "jobs", "Say hello")
            options.hint(f"No tasks, so no results. Add one: {enqueue}")


def _needs_worker(store: Tessera, queue: str, queued: int) -> bool:
    """Return True if the queue is not paused, and has queued tasks that are not for a particular agent."""
    addressed = 0
    with suppress(TesseraError):  # it is only a hint
        addressed = sum((store.backlog(queue, by_recipient=True).recipients or {}).values())
    return addressed < queued and not any(config.name == queue and config.paused for config in store.queues())


def _spreadsheet_command(target: str) -> str:
    """Return the current command, changed to write a new .xlsx file in place of `target`."""
    workbook = byte_streams.unused_name(Path(target).with_suffix(".xlsx"))
    return with_option(("-o", "--output"), str(workbook))
