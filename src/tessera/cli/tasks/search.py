"""Commands that search for tasks and group failures."""

from __future__ import annotations

from shlex import quote
from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options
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
        "--text", metavar="WORDS", help="Only tasks with these words in the brief, output or error."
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
@click.option("--unresolved", is_flag=True, help="Exclude failed tasks that were requeued or dismissed.")
@click.option(
    "--sort",
    type=click.Choice(("newest", "oldest", "changed", "priority")),
    default="newest",
    help="Sort order. `changed` and `priority` cover only the newest 10,000 tasks.",
)
@click.option("--count", is_flag=True, help="Print only the number of matching tasks.")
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

    Every WORD must occur in the task's brief (its input), output, error or notes, ignoring case.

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
    page = full_page(store.find_tasks, limit, after, sort=sort, **filters)
    emit(page)
    if len(words) == 1 and not page.tasks:
        options.hint(f"Task ids are not searched. To show a task by its id: tessera logs {quote(words[0])}")


@click.command()
@options.queue_filter
@options.prints
@options.takes_store
def failures(store: Tessera, emit: Any, queue: str | None) -> None:
    """Show why tasks failed, grouped by error.

    Lists failed tasks, unless they were requeued or dismissed. Each group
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
