"""Commands that search for tasks and group failures."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec.structs import replace

from tessera import models
from tessera.cli.common import options
from tessera.cli.common.command_lines import flags_of
from tessera.cli.tasks import retries, waiting_hints
from tessera.cli.tasks.next_steps import hint_at_redo
from tessera.core.limits import PAGE_MAX, SCENTS_MAX
from tessera.core.names import LAPSED

if TYPE_CHECKING:
    from tessera.library import Tessera

HITS_DEFAULT: Final = 10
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
_CLOSE_SCORE_MIN = 0.5
_SLOW_SECONDS = 2
_SLOW = "Still searching. After many new results, one search takes longer, because it indexes them."


def worker_named(store: Tessera, name: str | None) -> str | None:
    """Return the joined agent, or else the team's worker, with a short name. An exact name wins."""
    if name is None or not name.rpartition("-")[2].isdigit() or store.count_tasks(worker=name):
        return name
    from tessera.monitoring.triage.agent_list import only_name

    agents = waiting_hints.agents_of(store).listed
    recent = {task.worker for task in store.find_tasks(limit=PAGE_MAX).tasks if task.worker}
    workers = recent | {each.name for each in agents.workers}
    started = {each for each in workers if each.startswith(f"{name}@") and ":/" in each}
    return name if name in workers else only_name(name, agents.matching(name) or started or {name}, "worker")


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
@click.option("--ranked", is_flag=True, help="Print only the best matches, 10 by default. Takes no filters.")
@options.paged("task", "ID")
@options.prints
@options.takes_store
def find(
    store: Tessera,
    emit: Any,
    words: tuple[str, ...],
    sort: str,
    count: bool,
    ranked: bool,
    limit: int,
    after: str | None,
    **filters: Any,
) -> None:
    """Search tasks, results, records and files.

    Shows the best matches for words, a question or an error, among results, records, files, reflexes, dead
    ends, notes and feed items. Then it lists the other tasks that have every WORD in their input, output,
    error or notes, ignoring case.

    With a filter, --count or --json, it lists only tasks. For the best matches as JSON, add --ranked.

    `tessera tasks find` is an alias of `tessera search`. Under that name, it also lists only tasks.

    \b
    Example:
      tessera search "Why do thumbnails time out?"
      tessera search --state failed --error timeout --since 2h
      tessera tasks find --state queued --min-priority 5 --sort oldest
    """
    query = " ".join(words)
    task_flags = flags_of({*filters, "sort", "count"})
    hits_max = limit if flags_of({"limit"}) else HITS_DEFAULT
    if ranked:
        if task_flags or not words:
            raise click.UsageError(f"--ranked cannot be used with {task_flags or 'an empty search'}")
        found = _best_matches(store, query, hits_max)
        emit(found)
        _explain_matches(found)
        return
    if words:
        filters["text"] = " ".join(filter(None, (*words, filters["text"])))
    filters = options.given(**filters | {"worker": worker_named(store, filters["worker"])})
    if count:
        number = store.count_tasks(**filters)
        emit(models.TaskCount(count=number, looked=number, next=None))
        return
    list_tasks = partial(_list_tasks, store, emit, {**filters, "sort": sort}, limit, after)
    context = click.get_current_context()
    if words and context.parent is context.find_root() and not (task_flags or after or options.wants_json()):
        _search_everything(store, emit, query, min(hits_max, SCENTS_MAX), list_tasks)
    else:
        list_tasks([])


def _search_everything(
    store: Tessera, emit: Any, query: str, limit: int, list_tasks: Callable[[list[models.SearchHit]], None]
) -> None:
    from tessera.monitoring.triage.models import FILTER_CHARS_MAX

    found = _best_matches(store, query, limit)
    fits_filter = len(query) <= FILTER_CHARS_MAX
    if found.hits or not fits_filter:
        emit(found)
    if fits_filter:
        list_tasks(found.hits)
    _explain_matches(found)


def _list_tasks(
    store: Tessera,
    emit: Any,
    filters: dict[str, Any],
    limit: int,
    after: str | None,
    hits: list[models.SearchHit],
) -> None:
    """Print a page of matching tasks, except those that `hits` have already shown."""
    from tessera.monitoring.triage.paging import full_page

    search = partial(full_page, store.find_tasks, **filters)
    if options.wants_json():
        emit(search(limit=limit, after=after))
        return
    listing = retries.Listing()
    page = _each_task_once(search, listing, limit, after, by_state="state" in filters)
    shown = {hit.task_id for hit in hits if hit.kind != "note"}
    others = [task for task in page.tasks if task.task_id not in shown or task.requeued_as]
    if hits and others:
        click.echo("Tasks with every word:")
    if others or not hits:
        emit(replace(page, tasks=others))
    elif page.next:
        options.hint(f"More: --after {page.next}")
    listing.explain()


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


def _best_matches(store: Tessera, query: str, limit: int) -> models.SearchHits:
    """Run a search, and say so in a terminal if it takes long."""
    notice = threading.Timer(_SLOW_SECONDS, click.echo, [_SLOW], {"err": True})
    if sys.stderr.isatty():
        notice.start()
    try:
        return store.search(query, limit=limit)
    finally:
        notice.cancel()


def _explain_matches(found: models.SearchHits) -> None:
    """Say what a search has left out, or that it has found nothing good."""
    if not found.hits:
        options.hint("Results and notes were searched too, and so was the stored data that you may read.")
    elif all(hit.score < _CLOSE_SCORE_MIN for hit in found.hits):
        options.hint("Nothing matches closely. Each hit has only some of the words.")
    if not found.store_searched:
        options.hint("Stored data and dead ends were not searched: the API key lacks the `store` scope.")
