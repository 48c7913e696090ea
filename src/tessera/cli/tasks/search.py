"""`tessera search` and `tessera failures`, and the output of bulk changes, `workers` and `costs`.

A search has two parts: ranked hits among results, notes and stored data, and a list of the tasks that match
words or filters. A retry (`requeue`) is stored as a new task, but is listed in one row with the original.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Callable, Sized
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec.structs import replace

from tessera import models
from tessera.changes.names import worker_titles
from tessera.cli.common import options, text_layout
from tessera.cli.common.command_lines import flags_of
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.cli.tasks import retries, waiting_hints
from tessera.cli.tasks.next_steps import hint_at_redo
from tessera.cli.tasks.views import shown_state
from tessera.core.error_causes import error_summary
from tessera.core.limits import PAGE_MAX, SCENTS_MAX
from tessera.core.names import LAPSED
from tessera.core.task_addresses import agent_name
from tessera.core.text.money import NOT_MEASURED, amount_text, total_text
from tessera.core.text.safe_text import one_line, visible
from tessera.core.timestamps import moment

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
    click.option("--cause", metavar="ID", help="Only tasks with this cause id from `tessera failures`."),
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
NEW_IDS_MAX: Final = 10


def worker_named(store: Tessera, name: str | None) -> str | None:
    """Expand a short name such as `claude-2` to a worker's full name. An exact name wins."""
    if name is None or not name.rpartition("-")[2].isdigit() or store.count_tasks(worker=name):
        return name
    from tessera.monitoring.triage.agent_list import only_name

    agents = waiting_hints.agents_of(store).listed
    recent = {task.worker for task in store.find_tasks(limit=PAGE_MAX).tasks if task.worker}
    workers = recent | {worker.name for worker in agents.workers}
    # The agents that Tessera starts are named NAME@HOST:/PATH.
    started = {worker for worker in workers if worker.startswith(f"{name}@") and ":/" in worker}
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

    Shows the best matches for words, a question or an error, among results, records, files, saved solutions,
    earlier failures, notes and feed items. Then it lists the other tasks that have every WORD in their input,
    output, error or notes, ignoring case.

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
        matches = _best_matches(store, query, hits_max)
        emit(matches)
        _explain_matches(matches)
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
    # Ranked hits appear only for `tessera search`, not for its nested alias `tessera tasks find`.
    if words and context.parent is context.find_root() and not (task_flags or after or options.wants_json()):
        _search_everything(store, emit, query, min(hits_max, SCENTS_MAX), list_tasks)
    else:
        list_tasks([])


def _search_everything(
    store: Tessera, emit: Any, query: str, limit: int, list_tasks: Callable[[list[models.SearchHit]], None]
) -> None:
    from tessera.monitoring.triage.models import FILTER_CHARS_MAX

    matches = _best_matches(store, query, limit)
    fits_filter = len(query) <= FILTER_CHARS_MAX
    if matches.hits or not fits_filter:
        emit(matches)
    if fits_filter:
        list_tasks(matches.hits)
    _explain_matches(matches)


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


def _explain_matches(matches: models.SearchHits) -> None:
    """Say what a search has left out, or that it has found nothing good."""
    if not matches.hits:
        options.hint("Results and notes were searched too, and so was the stored data that you may read.")
    elif all(hit.score < _CLOSE_SCORE_MIN for hit in matches.hits):
        options.hint("Nothing matches closely. Each hit has only some of the words.")
    if not matches.store_searched:
        options.hint(
            "Stored data and earlier failures were not searched: the API key lacks the `store` scope."
        )


@view
def found_tasks(answer: models.FoundTasks) -> Renderable:
    """Render search results as a table with one row per task."""
    rows = (
        (
            task.task_id,
            one_line(task.title),
            task.queue,
            "retried" if task.requeued_as else shown_state(task.state, task.wait_reason),
            agent_name(task.worker, task.task_id, task.queue),
            moment(task.updated_at),
            _latest(task),
        )
        for task in answer.tasks
    )
    columns = "task, title*, queue, state, worker-, changed-, error or progress*"
    return text_layout.table(columns, rows, none=f"No matching tasks ({answer.looked} searched).")


def _latest(task: models.FoundTask) -> str:
    text = one_line(task.progress or (error_summary(task.last_error) if task.last_error else ""))
    return f"{text} (retried as {task.requeued_as})".lstrip() if task.requeued_as else text


@view
def task_count(answer: models.TaskCount) -> Renderable:
    """Render only the number of matching tasks, for use in scripts."""
    return Text(str(answer.count))


@view
def failure_groups(answer: models.FailureGroups) -> Renderable:
    """Render a table of failures. Tasks with similar errors share one row."""
    rows = (
        (
            group.count,
            one_line(group.error),
            _names(group.queues),
            moment(group.last_at),
            group.cause,
        )
        for group in answer.failures
    )
    return text_layout.table(
        "tasks, error*, queues, latest-, cause id", rows, none="No failed tasks need attention."
    )


@view
def requeued(answer: models.Requeued) -> Renderable:
    """Render the number of requeued tasks, their new ids if there are few, and the undo command."""
    lines = [f"{len(answer.requeued)} retried."]
    if len(answer.requeued) <= NEW_IDS_MAX:
        lines += (f"  {old} is now {new}" for old, new in answer.requeued.items())
    return _changed(answer, "\n".join(lines), answer.requeued)


@view
def cancelled(answer: models.CancelledTasks) -> Renderable:
    """Render the number of cancelled tasks and the undo command."""
    descendants = f", plus {text_layout.counted(descendant=answer.descendants)}" if answer.descendants else ""
    return _changed(answer, f"{len(answer.cancelled)} cancelled{descendants}.", answer.cancelled)


@view
def dismissed(answer: models.Dismissed) -> Renderable:
    """Render how many failed tasks were marked as needing no retry, and the command to undo that."""
    return _changed(answer, f"{len(answer.dismissed)} dismissed.", answer.dismissed)


@view
def edited(answer: models.Edited) -> Renderable:
    """Render the number of edited tasks and the undo command."""
    return _changed(answer, f"{len(answer.edited)} edited.", answer.edited)


@view
def undone(answer: models.Undone) -> Renderable:
    """Summarize the result of undoing a bulk change to tasks, such as a requeue or a cancel."""
    parts = (
        (len(answer.cancelled), "cancelled"),
        (len(answer.requeued), "retried"),
        (len(answer.recalled), "no longer dismissed"),
        (len(answer.restored), "restored"),
    )
    summary = ", ".join(f"{number} {word}" for number, word in parts if number) or "nothing was left to undo"
    return Text("\n".join([f"Undone: {summary}.", *_skipped(answer.passed_over)]))


@view
def workers(answer: models.Workers) -> Renderable:
    """Render a row for each leased task, and a line for each worker that stopped responding."""
    held = (
        (
            worker.worker,
            task.task_id,
            task.queue,
            one_line(task.title),
            moment(task.claimed_at),
            moment(task.heard_at),
            moment(task.expires_at),
        )
        for worker in answer.workers
        for task in worker.tasks
    )
    columns = "worker, task, queue, title*, since-, last heartbeat, expires-"
    table = text_layout.table(columns, held, none="No tasks are running.")
    silent = [
        Text(
            f"{worker.worker} stopped responding at {moment(worker.lapsed_at)} "
            f"(expired leases: {worker.lapses})."
        )
        for worker in answer.workers
        if worker.lapsed_at and not (worker.tasks or worker.has_recovered)
    ]
    return Group(table, *silent)


@view
def costs(answer: models.Costs) -> Renderable:
    """Render the total, then tables by queue, worker, model and day."""
    return cost_tables(answer, "LLM call", "calls")


def cost_tables(answer: models.Costs, unit: str, column: str) -> Renderable:
    """Render costs. `unit` names what one job records, and `column` is the heading of their number."""
    priced = answer.looked - answer.unpriced
    total = f"{amount_text(answer.total_usd)} USD for {priced:,} {unit}{'' if priced == 1 else 's'}"
    tokens = f"with {answer.tokens:,} tokens" if answer.tokens else f"with tokens {NOT_MEASURED}"
    unpriced = f"{answer.unpriced:,} {unit}{' has' if answer.unpriced == 1 else 's have'} no price, {tokens}"
    summary = (
        f"{total_text(total, answer.unpriced)}, {tokens}"
        if priced
        else f"Cost {NOT_MEASURED}: {unpriced if answer.unpriced else 'no usage was reported'}"
    )
    parts: list[Renderable] = [Text(f"{summary}.")]
    if not answer.whole:
        parts.append(Text("Older calls are not included. Select a shorter period or one queue."))
    titles = worker_titles([each.name for each in answer.workers], (each.name for each in answer.queues))
    for name, entries in (
        ("label", answer.labels or []),
        ("queue", answer.queues),
        ("worker", answer.workers),
        ("model", answer.models),
        ("day (UTC)", answer.days),
    ):
        if entries:
            rows = (
                (
                    titles.get(cost.name, cost.name) if name == "worker" else cost.name or "(none)",
                    amount_text(cost.cost_usd) if cost.jobs > cost.unpriced else NOT_MEASURED,
                    cost.jobs,
                    cost.unpriced or None,
                )
                for cost in entries
            )
            parts += (Text(), text_layout.table(f"{name}, USD, {column}, without a price?", rows, none=""))
    return Group(*parts)


def _changed(
    answer: models.Requeued | models.CancelledTasks | models.Dismissed | models.Edited,
    summary: str,
    changed: Sized,
) -> Renderable:
    lines = [summary, *_skipped(answer.passed_over)]
    if changed:
        lines.append(f"Undo: tessera tasks undo {answer.change_id}")
    return Text(visible("\n".join(lines)))


def _skipped(passed_over: dict[str, str]) -> list[str]:
    """Count the skipped tasks by reason."""
    reasons = Counter(reason.replace(" requeued", " retried") for reason in passed_over.values())
    return [f"{number} skipped: {reason}" for reason, number in reasons.items()]


def _names(queues: dict[str, int]) -> str:
    first = list(queues)[:3]
    return ", ".join(first) + (f" and {len(queues) - 3} more" if len(queues) > 3 else "")


@view
def _waits(response: models.WorkflowWaits) -> Renderable:
    rows = (
        (
            wait.task_id,
            wait.kind,
            f"{wait.reason} {wait.name}" if wait.name else wait.reason,
            moment(wait.until) if wait.until else None,
            f"{wait.question.question_id}: {wait.question.question}" if wait.question else None,
        )
        for wait in response.waits
    )
    return text_layout.table("task, kind, waits for, until, question", rows, none="No task is waiting.")
