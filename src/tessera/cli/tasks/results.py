"""`tessera results`: what became of all tasks of a queue, as a table, CSV or lines of JSON."""

from __future__ import annotations

import codecs
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.common import byte_streams as files
from tessera.cli.common import options
from tessera.core.limits import PAGE_MAX
from tessera.core.states import ENDED_STATES, STATES

if TYPE_CHECKING:
    from tessera.handover.models import TaskLine
    from tessera.library import Tessera
    from tessera.library.queue_results import TaskResult
    from tessera.queue.models import Result, TaskView

RESULTS_AT_ONCE: Final = 8
FORMATS: Final = {".csv": "csv", ".json": "json", ".jsonl": "json", ".ndjson": "json"}  # by a file's name


@click.command()
@options.queue
@click.option(
    "--state",
    "states",
    type=options.STATE,
    multiple=True,
    help="Only this state; may be repeated. Left out: done, dead and cancelled.",
)
@click.option("--kind", help="Only this kind.")
@click.option("--csv", "form", flag_value="csv", help="Print CSV: the fields of the outputs are columns.")
@click.option(
    "--raw", is_flag=True, help="Print CSV for programs: do not escape cells that look like formulas."
)
@click.option("--json", "form", flag_value="json", help="Print a line of JSON for each task.")
@click.option(
    "--output",
    "-o",
    "target",
    default=files.STANDARD,
    metavar="FILE",
    type=click.Path(dir_okay=False),
    help="Write to this file. Its name (.csv, .jsonl) chooses the form.",
)
@options.takes_store
def results(
    store: Tessera,
    queue: str,
    states: tuple[str, ...],
    kind: str | None,
    form: str | None,
    raw: bool,
    target: str,
) -> None:
    """List or export what became of all tasks of a queue: worker, output and error.

    There is a row for each task, however many there are; of a task with several attempts it shows the last.
    In CSV each field of an output or a brief has a column of its own, those of briefs as brief.NAME. An
    output that is no JSON object is in the column "output". A dead task whose work was requeued names the
    task that goes on with it.

    CSV is safe to open in a spreadsheet: text that starts with =, +, - or @ gets a leading apostrophe.

    \b
    Example:
      tessera results builds
      tessera results builds --state done --output builds.csv
      tessera results builds --json | jq -r 'select(.state == "dead") | .error'
    """
    from tessera.cli.tasks import result_formats as result_forms

    form = form or FORMATS.get(Path(target).suffix.lower(), "csv" if raw else "table")
    if raw and form == "csv":
        form = "raw csv"
    found = _all(store, queue, states or sorted(ENDED_STATES, key=STATES.index), kind)
    with files.opened(target) as file:
        result_forms.WRITERS[form](found, codecs.getwriter("utf-8")(file))


def _all(
    store: Tessera, queue: str, states: tuple[str, ...] | list[str], kind: str | None
) -> Iterator[TaskResult]:
    """The tasks, state by state and oldest first, with no more than a page of them in memory. A service is
    asked for several results at once, for each is a request of its own.
    """
    from tessera.library.queue_results import result_of

    waiting: deque[tuple[TaskView, TaskLine | None, Future[list[Result]]]] = deque()
    with ThreadPoolExecutor(RESULTS_AT_ONCE) as threads:
        for task, line in _tasks(store, queue, states, kind):
            waiting.append((task, line, threads.submit(store.results, task.task_id)))
            if len(waiting) > RESULTS_AT_ONCE:
                first, its_line, submits = waiting.popleft()
                yield result_of(first, its_line, submits.result())
        for first, its_line, submits in waiting:
            yield result_of(first, its_line, submits.result())


def _tasks(
    store: Tessera, queue: str, states: tuple[str, ...] | list[str], kind: str | None
) -> Iterator[tuple[TaskView, TaskLine | None]]:
    """The tasks, each with its line in the short list, which has the same pages."""
    for state in states:
        after: str | None = None
        while True:
            page = store.tasks(queue, state, kind, limit=PAGE_MAX, after=after)
            short = store.overview(queue, state, kind, limit=PAGE_MAX, after=after)
            lines = {line.task_id: line for line in short.tasks}
            yield from ((task, lines.get(task.task_id)) for task in page.tasks)
            if (after := page.next) is None:
                break
