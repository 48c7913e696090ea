"""`tessera results`: export the results of a queue as a table, CSV or JSON Lines."""

from __future__ import annotations

import codecs
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.common import byte_streams, options
from tessera.core.limits import PAGE_MAX
from tessera.core.states import ENDED_STATES, STATES

if TYPE_CHECKING:
    from tessera.features.handover.models import TaskLine
    from tessera.features.queue.models import Result, TaskView
    from tessera.library import Tessera
    from tessera.library.queue_results import TaskResult

CONCURRENT_REQUESTS: Final = 8
FORMATS: Final = {".csv": "csv", ".json": "json", ".jsonl": "json", ".ndjson": "json"}  # by file extension


@click.command()
@options.queue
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
    help="Write to this file. Its extension (.csv, .jsonl) selects the format.",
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
    """List or export the worker, output and error of every task in a queue.

    There is one row per task, showing its last attempt. In CSV, each output field has its own column, and
    each field of the brief (the task's input) has a column named brief.NAME. An output that is not a JSON
    object goes into the column "output". A requeued task shows the id of the task that replaced it.

    CSV is safe to open in a spreadsheet: text that starts with =, +, - or @ gets a leading apostrophe.

    \b
    Example:
      tessera results builds
      tessera results builds --state done --output builds.csv
      tessera results builds --json | jq -r 'select(.state == "dead") | .error'
    """
    from tessera.cli.tasks import result_formats

    form = form or FORMATS.get(Path(target).suffix.lower(), "csv" if raw else "table")
    if raw and form == "csv":
        form = "raw csv"
    found = _results(store, queue, states or sorted(ENDED_STATES, key=STATES.index), kind)
    with byte_streams.opened(target) as file:
        result_formats.WRITERS[form](found, codecs.getwriter("utf-8")(file))


def _results(
    store: Tessera, queue: str, states: tuple[str, ...] | list[str], kind: str | None
) -> Iterator[TaskResult]:
    """Yield the result of each task, grouped by task state and oldest first within a state.

    At most one page of tasks is kept in memory. Each task's results need a separate request, so several
    requests run concurrently.
    """
    from tessera.library.queue_results import result_of

    pending: deque[tuple[TaskView, TaskLine | None, Future[list[Result]]]] = deque()
    with ThreadPoolExecutor(CONCURRENT_REQUESTS) as threads:
        for task, line in _tasks(store, queue, states, kind):
            pending.append((task, line, threads.submit(store.results, task.task_id)))
            if len(pending) > CONCURRENT_REQUESTS:
                first, first_line, submits = pending.popleft()
                yield result_of(first, first_line, submits.result())
        for first, first_line, submits in pending:
            yield result_of(first, first_line, submits.result())


def _tasks(
    store: Tessera, queue: str, states: tuple[str, ...] | list[str], kind: str | None
) -> Iterator[tuple[TaskView, TaskLine | None]]:
    """Yield each task in `queue` together with its summary row from `store.overview`."""
    for state in states:
        after: str | None = None
        while True:
            page = store.tasks(queue, state, kind, limit=PAGE_MAX, after=after)
            # Both calls list tasks in the same order, so they can share the cursor.
            overview = store.overview(queue, state, kind, limit=PAGE_MAX, after=after)
            lines = {line.task_id: line for line in overview.tasks}
            yield from ((task, lines.get(task.task_id)) for task in page.tasks)
            after = page.next
            if after is None:
                break
