"""Finding tasks by what became of them, and requeuing or cancelling many at once."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.core.limits import PAGE_MAX, TASKS_PER_CHANGE_MAX
from tessera.core.states import STATES

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera

SAMPLE: Final = 5  # tasks that are shown before many are changed
UNFINISHED: Final = ("waiting", "ready", "leased")  # what waits first, or it would start
_FILTER: Final = [
    click.option("--state", type=click.Choice(STATES), help="Only this state."),
    click.option("--queue", shell_complete=options.complete_queues, help="Only this queue."),
    click.option("--kind", help="Only this kind."),
    click.option("--effect", "effect_class", type=options.EFFECT, help="Only this effect class."),
    click.option("--worker", metavar="NAME", help="Only what this worker holds or did last."),
    click.option("--error", metavar="TEXT", help="Only with this in the last error, in any case."),
    click.option("--text", metavar="WORDS", help="Only with these words in brief, output or error."),
    click.option("--cause", metavar="ID", help="Only failures of this group of `tasks failures`."),
    click.option("--min-priority", type=int, metavar="N", help="Only of this priority or a higher one."),
    click.option("--max-priority", type=int, metavar="N", help="Only of this priority or a lower one."),
    click.option("--since", type=options.Instant(), metavar="WHEN", help="Only changed since, such as 2h"),
    click.option("--until", type=options.Instant(), metavar="WHEN", help="Only changed until."),
]  # fmt: skip
_yes = click.option("--yes", is_flag=True, help="Do not ask.")
_dry_run = click.option("--dry-run", is_flag=True, help="Count and show, change nothing.")
_some = click.argument("task_ids", metavar="[TASK]...", nargs=-1, shell_complete=options.complete_tasks)


def filters(body: options.Body) -> options.Body:
    """Add the options that say which tasks are meant."""
    for option in reversed(_FILTER):
        body = option(body)
    return body


@click.command()
@filters
@click.option("--unresolved", is_flag=True, help="Without dead tasks whose work was requeued.")
@click.option(
    "--sort",
    type=click.Choice(("newest", "oldest", "changed", "priority")),
    default="newest",
    help="What comes first; by change or priority of what one look finds.",
)
@click.option("--count", is_flag=True, help="Print only how many there are.")
@options.paged("task", "ID")
@options.prints
@options.takes_store
def find(
    store: Tessera, say: Any, sort: str, count: bool, limit: int, after: str | None, **which: Any
) -> None:
    """Find tasks by error, worker, time and words.

    \b
    Example:
      tessera tasks find --state dead --error timeout --since 2h
      tessera tasks find --state ready --min-priority 5 --sort oldest
    """
    from tessera import models
    from tessera.triage.full_pages import full_page

    given = _which(**which)
    if count:
        number = store.count_tasks(**given)
        say(models.TaskCount(count=number, looked=number, next=None))
        return
    say(full_page(store.find_tasks, limit, after, sort=sort, **given))


@click.command()
@click.option("--queue", shell_complete=options.complete_queues, help="Only this queue.")
@options.prints
@options.takes_store
def failures(store: Tessera, say: Any, queue: str | None) -> None:
    """Show dead tasks by what went wrong.

    \b
    Example:
      tessera tasks failures
      tessera tasks requeue --cause 5d41402abc4b
    """
    from tessera import models

    as_of, groups = store.counts().as_of, store.failures(queue)
    looked = sum(one.count for one in groups)
    say(models.FailureGroups(failures=groups, as_of=as_of, looked=looked, next=None))


def requeue_options(command: Any) -> Any:
    """Add the options that both requeue commands take."""
    from_scratch = click.option(
        "--from-scratch", is_flag=True, help="Do not inherit children, resume inputs or the checkpoint."
    )
    downstream = click.option(
        "--downstream", is_flag=True, help="Also requeue parents and dependents that died without the result."
    )
    return downstream(from_scratch(command))


@click.command("requeue")
@_some
@filters
@requeue_options
@_dry_run
@_yes
@options.prints
@options.takes_store
def requeue_found(
    store: Tessera,
    say: Any,
    task_ids: tuple[str, ...],
    downstream: bool,
    from_scratch: bool,
    dry_run: bool,
    yes: bool,
    **which: Any,
) -> None:
    """Requeue dead tasks: some, or all that are found.

    Without --state they are the dead ones whose work nobody has requeued. Cancelled ones can
    be requeued, too. On a terminal it asks first.

    \b
    Example:
      tessera tasks requeue --state dead --error timeout --dry-run
      tessera tasks requeue t_0198c2 t_0198c3
    """
    state = which.pop("state") or "dead"
    if state not in ("dead", "cancelled"):
        raise click.UsageError("only dead and cancelled tasks can be requeued")
    which = {**which, "state": state, "unresolved": True}
    meant = _all_meant(store, task_ids, [which], "requeue", dry_run=dry_run, yes=yes)

    def progress(handled: int) -> None:
        if len(meant) > TASKS_PER_CHANGE_MAX:
            click.echo(f"{min(handled, len(meant))} of {len(meant)}", err=True)

    done = store.requeue_tasks(meant, downstream=downstream, from_scratch=from_scratch, progress=progress)
    if not dry_run:
        say(done)
    _warn(done.warnings or {})


def _warn(warnings: dict[str, str]) -> None:
    for warning in list(warnings.values())[:SAMPLE]:
        click.echo(warning, err=True)
    if len(warnings) > SAMPLE:
        click.echo(f"There are {len(warnings) - SAMPLE} more warnings; --json lists them.", err=True)


@click.command("cancel")
@_some
@filters
@click.option("--reason", required=True, metavar="TEXT", help="Why, for whoever reads it later.")
@_dry_run
@_yes
@options.prints
@options.takes_store
def cancel_found(
    store: Tessera, say: Any, task_ids: tuple[str, ...], reason: str, dry_run: bool, yes: bool, **which: Any
) -> None:
    """Cancel tasks: some, or all that are found.

    All that is unfinished under them goes with them. Without --state they are all that have not ended. On a
    terminal it asks first.

    \b
    Example:
      tessera tasks cancel --queue builds --state ready --reason "the branch is gone"
    """
    from tessera import models

    state = which.pop("state")
    states = UNFINISHED if state is None else (state,)
    found = _meant(
        store, task_ids, [{**which, "state": one} for one in states], "cancel", dry_run=dry_run, yes=yes
    )
    done = models.CancelledTasks(change_id="", cancelled=[], descendants=0, passed_over={})
    for some in found:
        part = store.cancel_tasks(some, reason, change_id=done.change_id or None)
        done = models.CancelledTasks(
            part.change_id,
            [*done.cancelled, *part.cancelled],
            done.descendants + part.descendants,
            {**done.passed_over, **part.passed_over},
        )
    if not dry_run:
        say(done)


@click.command("dismiss")
@_some
@filters
@_dry_run
@_yes
@options.prints
@options.takes_store
def dismiss_found(
    store: Tessera, say: Any, task_ids: tuple[str, ...], dry_run: bool, yes: bool, **which: Any
) -> None:
    """Dismiss dead tasks that need nobody.

    They stay as they are, and `tasks failures` no longer counts them. On a terminal it asks first.

    \b
    Example:
      tessera tasks dismiss --error "no such branch"
    """
    from tessera import models

    if which.pop("state") not in (None, "dead"):
        raise click.UsageError("only dead tasks can be dismissed")
    which = {**which, "state": "dead", "unresolved": True}
    found = _meant(store, task_ids, [which], "dismiss", dry_run=dry_run, yes=yes)
    done = models.Dismissed(change_id="", dismissed=[], passed_over={})
    for some in found:
        part = store.dismiss_tasks(some, change_id=done.change_id or None)
        done = models.Dismissed(
            part.change_id, [*done.dismissed, *part.dismissed], {**done.passed_over, **part.passed_over}
        )
    if not dry_run:
        say(done)


@click.command("edit")
@_some
@filters
@click.option("--brief", type=options.DOCUMENT, metavar="JSON", help="Another brief; may be @FILE or -.")
@click.option("--title", help="What lists call it.")
@click.option("--priority", type=int, help="High goes first, -1000 to 1000.")
@click.option("--to-queue", metavar="NAME", help="Move it to this queue.")
@click.option(
    "--delay",
    "delay_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help="Not before, from now on; 0: at once.",
)
@click.option(
    "--cancel-after",
    "cancel_after_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help="Cancel it by itself, from now on; 0: never.",
)
@_dry_run
@_yes
@options.prints
@options.takes_store
def edit_found(
    store: Tessera,
    say: Any,
    task_ids: tuple[str, ...],
    dry_run: bool,
    yes: bool,
    brief: Any,
    title: str | None,
    priority: int | None,
    to_queue: str | None,
    delay_seconds: float | None,
    cancel_after_seconds: float | None,
    **which: Any,
) -> None:
    """Edit tasks that wait for their turn: some, or all that are found.

    Without --state they are all that are ready or waiting. On a terminal it asks first.

    \b
    Example:
      tessera tasks edit --queue builds --kind docs --priority -5
      tessera tasks edit t_0198c2 --delay 0 --brief '{"target": "docs"}'
    """
    from tessera import models

    new = options.given(
        brief=brief,
        title=title,
        priority=priority,
        queue=to_queue,
        delay_seconds=delay_seconds,
        cancel_after_seconds=cancel_after_seconds,
    )
    if not new:
        raise click.UsageError("say what to change: --priority, --to-queue, --delay, --cancel-after, --brief")
    state = which.pop("state")
    states = ("waiting", "ready") if state is None else (state,)
    found = _meant(
        store, task_ids, [{**which, "state": one} for one in states], "edit", dry_run=dry_run, yes=yes
    )
    done = models.Edited(change_id="", edited=[], passed_over={})
    for some in found:
        part = store.edit_tasks(some, change_id=done.change_id or None, **new)
        done = models.Edited(
            part.change_id, [*done.edited, *part.edited], {**done.passed_over, **part.passed_over}
        )
    if not dry_run:
        say(done)


@click.command()
@click.argument("change_id", metavar="CHANGE")
@options.prints
@options.takes_store
def undo(store: Tessera, say: Any, change_id: str) -> None:
    """Undo a `tasks requeue`, `cancel`, `dismiss` or `edit`.

    New tasks are cancelled, unless somebody has claimed them; the work of cancelled ones is put on its queue
    again as new tasks; dismissed ones need somebody again; edited ones get back what they had.

    \b
    Example:
      tessera tasks undo c_006490a1f3b2c4d0a1b2c3d4
    """
    undone = store.undo_change(change_id)
    say(undone)
    _warn(undone.warnings or {})


@click.command()
@options.prints
@options.takes_store
def workers(store: Tessera, say: Any) -> None:
    """Show who works on what, and who fell silent within the last hour.

    \b
    Example:
      tessera workers
    """
    from tessera import models

    say(models.Workers(workers=store.workers(), whole=True, next=None))


@click.command()
@click.option("--queue", shell_complete=options.complete_queues, help="Only this queue.")
@click.option("--since", type=options.Instant(), metavar="WHEN", help="Only since: 2d, 2026-12-01.")
@options.prints
@options.takes_store
def costs(store: Tessera, say: Any, queue: str | None, since: int | None) -> None:
    """Show what model jobs have cost, by queue, worker, model and day.

    \b
    Example:
      tessera costs --since 7d
    """
    say(store.costs(queue, _stamp(since)))


def _which(since: int | None, until: int | None, **which: Any) -> dict[str, Any]:
    """A filter as the library takes it; what was left out is not there."""
    return options.given(**which, since=_stamp(since), until=_stamp(until))


def _stamp(milliseconds: int | None) -> str | None:
    from tessera.core.timestamps import rfc3339

    return None if milliseconds is None else rfc3339(milliseconds * 1_000)


def _meant(
    store: Tessera,
    task_ids: tuple[str, ...],
    filters: list[dict[str, Any]],
    act: str,
    *,
    dry_run: bool,
    yes: bool,
) -> Iterator[list[str]]:
    """The ids of the tasks that are meant, some at a time, once they were counted, shown and agreed to."""
    meant = _all_meant(store, task_ids, filters, act, dry_run=dry_run, yes=yes)
    for place in range(0, len(meant), PAGE_MAX):
        yield meant[place : place + PAGE_MAX]
        if len(meant) > TASKS_PER_CHANGE_MAX:
            click.echo(f"{min(place + PAGE_MAX, len(meant))} of {len(meant)}", err=True)


def _all_meant(
    store: Tessera,
    task_ids: tuple[str, ...],
    filters: list[dict[str, Any]],
    act: str,
    *,
    dry_run: bool,
    yes: bool,
) -> list[str]:
    several = [_which(**one) for one in filters]
    asked = {name for one in several for name in one} - {"state", "unresolved"}
    if task_ids and asked:
        raise click.UsageError("name tasks, or say which are meant; not both")
    if task_ids and dry_run:
        _telling(len(task_ids), act)
    if task_ids:
        return [] if dry_run else list(task_ids)
    return _found(store, several, act, dry_run=dry_run, yes=yes)


def _found(store: Tessera, several: list[dict[str, Any]], act: str, *, dry_run: bool, yes: bool) -> list[str]:
    from tessera.triage.full_pages import full_page

    seen_until = store.counts().as_of  # what happens from here on was not agreed to
    several = [{"until": seen_until, **one} for one in several]
    count = sum(store.count_tasks(**one) for one in several)
    tell = _telling(count, act)
    sample = [task for one in several for task in full_page(store.find_tasks, SAMPLE, **one).tasks][:SAMPLE]
    for task in sample:
        tell(f"  {task.task_id}  {task.queue}  {task.title or task.kind}")
    if count > len(sample):
        tell(f"  and {count - len(sample)} more")
    if dry_run or not count:
        return []
    if not yes and sys.stdin.isatty():
        click.confirm(f"{act.capitalize()} {count}?", abort=True, err=True)
    # All are known before the first is changed: its end may start others, which no filter finds then.
    meant = [task_id for one in several for some in _pages(store, one) for task_id in some]
    if act == "requeue":
        meant.reverse()  # oldest first, so that successors keep their order in the queue
    return meant


def _telling(count: int, act: str) -> Callable[[str], None]:
    """Say how many there are, and go on saying things beside the answer."""
    click.echo(f"{count} task{'' if count == 1 else 's'} to {act}", err=True)
    return lambda line: click.echo(line, err=True)


def _pages(store: Tessera, which: dict[str, Any]) -> Iterator[list[str]]:
    page: models.FoundTasks = store.find_tasks(limit=PAGE_MAX, **which)
    while True:
        if page.tasks:
            yield [task.task_id for task in page.tasks]
        if page.next is None:
            return
        page = store.find_tasks(limit=PAGE_MAX, after=page.next, **which)
