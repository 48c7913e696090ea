"""Commands that search for tasks and group failures."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options
from tessera.cli.tasks import retries
from tessera.cli.tasks.landing_hints import hint_at_redo
from tessera.core.names import LAPSED

if TYPE_CHECKING:
    from tessera.library import Tessera

filter_options = options.combined(
    options.task_filters,
    click.option("--effect", "effect_class", type=options.EFFECT, help="Only this effect class."),
    click.option("--worker", metavar="NAME", help="Only tasks that this worker holds or last submitted."),
    click.option("--error", metavar="TEXT", help="Only tasks whose last error contains TEXT, ignoring case."),
    click.option(
        "--text", metavar="WORDS", help="Only tasks with these words in the input, output or error."
    ),
    click.option(
        "--cause", metavar="ID", help="Only tasks with this cause id from `tessera tasks failures`."
    ),
    click.option("--min-priority", type=int, metavar="N", help="Only tasks with at least this priority."),
    click.option("--max-priority", type=int, metavar="N", help="Only tasks with at most this priority."),
    click.option(
        "--since", type=options.TIMESTAMP, help="Only tasks changed since then: 2h, yesterday, 2026-12-01."
    ),
    click.option("--until", type=options.TIMESTAMP, help="Only tasks last changed up to then."),
)


@click.command()
@click.argument("words", metavar="[WORD]...", nargs=-1)
@filter_options
@click.option(
    "--as-shown",
    default=None,
    is_flag=True,
    help="Let --state treat tasks that sleep or await a message, budget or limit as waiting.",
)
@click.option("--unresolved", is_flag=True, help="Exclude failed tasks that were retried or dismissed.")
@click.option(
    "--sort",
    type=click.Choice(("newest", "oldest", "changed", "priority")),
    default="newest",
    help="Sort order. `changed` and `priority` cover only the newest 10,000 tasks.",
)
@click.option("--count", is_flag=True, help="Print only the number of matches, counting each retry.")
@options.paged("task", "ID")
@options.prints
@options.takes_store
def find(
    store: Tessera,
    emit: Any,
    words: tuple[str, ...],
    sort: str,
    count: bool,
    limit: int,
    after: str | None,
    **filters: Any,
) -> None:
    """Find tasks by text, state, error or worker.

    Every WORD must occur in the task's input, output, error or notes, ignoring case.

    `tessera tasks find` is an alias of `tessera search`.

    \b
    Example:
      tessera search zeppelin
      tessera search --state failed --error timeout --since 2h
      tessera tasks find --state queued --min-priority 5 --sort oldest
    """
    from tessera.features.triage.full_pages import full_page

    if words:
        filters["text"] = " ".join(filter(None, (*words, filters["text"])))
    filters = options.given(**filters)
    if count:
        number = store.count_tasks(**filters)
        emit(models.TaskCount(count=number, looked=number, next=None))
        return
    search = partial(full_page, store.find_tasks, sort=sort, **filters)
    listing = retries.Listing()
    if options.wants_json():
        page = search(limit=limit, after=after)
    else:
        page = _each_task_once(search, listing, limit, after, by_state="state" in filters)
    emit(page)
    listing.explain()
    if words and not page.tasks and not options.wants_json():
        from tessera.cli.usage.unknown_tasks import for_empty_search

        for hint in for_empty_search(store, words):
            options.hint(hint)


def _each_task_once(
    search: Callable[[int, str | None], models.FoundTasks],
    listing: retries.Listing,
    limit: int,
    after: str | None,
    *,
    by_state: bool,
) -> models.FoundTasks:
    """Return a page of matches with one row for a task and its retries.

    If only an earlier try matches, such as by its error, that try stands for the task. A search `by_state`
    never matches one, because the task has left that state.
    """
    pages: list[models.FoundTasks] = []
    listed: set[str] = set()

    def is_shown(task: models.FoundTask) -> bool:
        if task.requeued_as and task.requeued_as not in listed and not by_state:
            listed.add(task.requeued_as)
            return True
        original = task.original_id or None
        return listing.shows(task.task_id, task.state, retried_as=task.requeued_as, retry_of=original)

    def read(limit: int, after: str | None) -> tuple[list[models.FoundTask], str | None]:
        page = search(limit, after)
        pages.append(page)
        listed.update(task.task_id for task in page.tasks)
        oldest_first = sorted(page.tasks, key=lambda task: task.created_at)
        shown = {task.task_id for task in oldest_first if is_shown(task)}
        return [task for task in page.tasks if task.task_id in shown], page.next

    tasks, cursor = retries.filled_page(read, limit, after)
    return models.FoundTasks(tasks, pages[0].as_of, sum(page.looked for page in pages), cursor)


@click.command()
@options.queue_filter
@options.prints
@options.takes_store
def failures(store: Tessera, emit: Any, queue: str | None) -> None:
    """Show why tasks failed, grouped by error.

    Lists failed tasks, unless they were retried or dismissed. Each group
    has a cause id. To retry a whole group, pass that id to `tessera retry --cause`.

    `tessera tasks failures` is an alias of `tessera failures`.

    \b
    Example:
      tessera failures
      tessera tasks failures --queue builds
      tessera retry --cause 5d41402abc4b
    """
    as_of = store.counts().as_of
    groups = store.failures(queue)
    total = sum(group.count for group in groups)
    emit(models.FailureGroups(failures=groups, as_of=as_of, looked=total, next=None))
    for task in (store.task(group.last_task_id) for group in groups if group.error == LAPSED):
        options.hint(
            f"Task {task.task_id} ({task.kind}) lost its last lease: it may crash its worker, or hang."
        )
    if groups:
        scope = f" --queue {queue}" if queue else ""
        options.hint(
            f"Details: tessera logs {groups[0].last_task_id}\n"
            f"Retry one cause: tessera retry{scope} --cause {groups[0].cause}\n"
            f"Retry all: tessera retry{scope}"
        )
        hint_at_redo(store, [groups[0].last_task_id])
