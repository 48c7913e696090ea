"""Commands that retry, cancel, dismiss or edit many tasks, and `tasks undo`.

Each command passes `_change` a function that applies its action to a list of task ids. One run is a change,
with an id for undoing it. A result's `passed_over` maps each skipped task to the reason.

The API calls a retry `requeue`, and a failed task `dead`.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result as text or
JSON.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.cli.common.command_lines import command
from tessera.cli.common.unknown_names import expand_task_id, is_unknown_task, queue_hint
from tessera.cli.tasks import next_steps, retries
from tessera.cli.tasks.next_steps import hint_at_children
from tessera.cli.tasks.search import filter_options, worker_named
from tessera.core import text_tasks
from tessera.core.errors import NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX, TASKS_PER_CHANGE_MAX
from tessera.core.paging import all_items
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera.library import Tessera

DEFAULT_REASON: Final = "no reason given"
SAMPLE: Final = 5  # tasks shown before a bulk change
UNFINISHED: Final = ("waiting", "ready", "leased")  # waiting tasks first, or they would start meanwhile

# By action, the reasons for skipping a task which mean that the action has already been taken.
_ALREADY: Final = {"cancel": ("the task is already cancelled",), "retry": ("already requeued",)}

# Describes a change to the given tasks. If the second argument is true, it may ask for confirmation.
Preview = Callable[[Sequence[str], bool], None]

_selection = options.combined(
    click.argument("task_ids", metavar="[TASK]...", nargs=-1, type=options.TASK_ID),
    filter_options,
    click.option("--dry-run", is_flag=True, help="Show what would change without changing it."),
    click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt."),
)
requeue_options = options.combined(
    click.option(
        "--downstream",
        is_flag=True,
        help="Also retry parents and dependents that failed without the result.",
    ),
    click.option(
        "--from-scratch",
        is_flag=True,
        help="Do not inherit children, resume inputs, steps or the checkpoint.",
    ),
    click.option(
        "--from-failure",
        is_flag=True,
        help="Discard the steps that `except`, `finally` and `with` blocks ran after the failure.",
    ),
    click.option(
        "--reuse-changed",
        "on_change",
        flag_value="reuse",
        help="Continue a stopped pipeline with the step's recorded result.",
    ),
    click.option(
        "--rerun-changed",
        "on_change",
        flag_value="rerun",
        help="Run a stopped pipeline's step again, which repeats its effects.",
    ),
)


@click.command("requeue")
@_selection
@click.option("--all", is_flag=True, expose_value=False, help="Every failed task that matches (the default).")
@requeue_options
@click.option(
    "-m", "--message", type=options.TEXT, help="What a coding agent should change; may be @FILE or -."
)
@click.option("--copy", is_flag=True, help="Run a copy of a task in any state, and print the copy's id.")
@options.from_step
@options.prints
@options.takes_store
def requeue_many(
    store: Tessera, emit: Any, message: str | None, copy: bool, from_step: str | None, **selection: Any
) -> None:
    """Run tasks again.

    Pass task ids or the name of one queue, or use the filters. Without any of these, the command retries
    every failed task, except those that you already retried or chose to ignore with
    `tessera tasks dismiss`. `--state cancelled` selects cancelled tasks instead.

    Each retry is a new task with a new id, which replaces the failed task. In a terminal, the command asks
    for confirmation unless you name tasks.

    If a Python task ran steps after its failure, such as one that marks a job as failed, a plain retry
    replays the failure. The command lists those steps first, also with --dry-run. --from-failure discards
    them and keeps the earlier work; in a terminal, it asks for confirmation.

    The exit code is 1 if a task that you named was skipped. A coding task that could not land continues
    with the step that failed.

    Three options also run a finished task again, and take exactly one task. --message gives a coding task
    back to its agent with your comment. --copy leaves the task as it is, and repeats all its steps with their
    side effects in a new task. --from-step does the same from one step onward.

    `tessera tasks requeue` is an alias of `tessera retry`.

    \b
    Example:
      tessera retry t_0198c2 t_0198c3
      tessera retry builds
      tessera retry t_0198c2 --from-failure
      tessera retry fix-parser -m "Keep the public API."
      tessera retry t_0198c2 --from-step summarize
      tessera retry --error timeout --dry-run
      tessera tasks requeue --state cancelled
    """
    copy = copy or from_step is not None
    if copy or message is not None:
        _run_again(store, emit, selection, message=message, copy=copy, from_step=from_step)
        return
    downstream = selection.pop("downstream")
    from_scratch = selection.pop("from_scratch")
    from_failure = selection.pop("from_failure")
    on_change = selection.pop("on_change")
    if from_scratch + from_failure + bool(on_change) > 1:
        raise click.UsageError(
            "specify only one of --from-failure, --from-scratch, --reuse-changed and --rerun-changed"
        )
    if selection["state"] not in (None, "dead", "cancelled"):
        raise click.UsageError("only failed and cancelled tasks can be retried")

    def preview(task_ids: Sequence[str], asks: bool) -> None:
        if not from_scratch:
            retries.announce_handled_failures(
                store, task_ids, downstream=downstream, from_failure=from_failure, asks=asks
            )

    def requeue(task_ids: Sequence[str], change_id: str | None) -> Any:
        replaced = next_steps.superseded_tasks(store, task_ids)
        result = store.requeue_tasks(
            [task_id for task_id in task_ids if task_id not in replaced],
            change_id=change_id,
            downstream=downstream,
            from_scratch=from_scratch,
            from_failure=from_failure,
            on_change=on_change,
            progress=partial(_report_progress, len(task_ids)),
        )
        is_for_people = click.get_current_context().info_name == "retry" and not options.wants_json()
        if result.passed_over and is_for_people:  # programs expect each id in `requeued` or `passed_over`
            later = next_steps.failed_retries(store, result.passed_over.keys() & set(selection["task_ids"]))
            for task_id in later:
                del result.passed_over[task_id]
            result = _apply("retry", requeue, list(later.values()), result)
        result.passed_over.update(replaced)
        if on_change == "rerun" and result.requeued:
            options.hint("The changed steps will run again, and repeat their effects and costs.")
        return result

    _change(store, emit, "retry", requeue, ("dead",), preview=preview, **selection)


def _run_again(
    store: Tessera,
    emit: Any,
    selection: dict[str, Any],
    *,
    message: str | None,
    copy: bool,
    from_step: str | None,
) -> None:
    """Handle the options of `tessera retry` that run one task again, even if it has not failed."""
    task_ids = selection.pop("task_ids")
    del selection["yes"]
    if len(task_ids) != 1 or any(selection.values()) or (copy and message is not None):
        raise click.UsageError("--message, --copy and --from-step each take one task and no other option")
    if message is None:
        from tessera.cli.tasks.steps import run_copy

        run_copy(store, emit, task_ids[0], from_step)
    else:
        _redo(store, emit, task_ids[0], message)


def _redo(store: Tessera, emit: Any, task_id: str, message: str) -> None:
    from tessera.changes.steering import redo
    from tessera.cli.workers.steering import person, start_advice
    from tessera.queue.models import Enqueued

    new_id = redo(store, task_id, message, person())
    emit(Enqueued(new_id))
    change = store.code_change(new_id).change
    is_follow_up = change.follows and change.change_id == new_id and not change.round
    outcome = f"Queued as a follow-up of {change.follows}." if is_follow_up else "Queued again."
    options.hint(f"{outcome}{start_advice(store, new_id)}")


@click.command("cancel")
@_selection
@click.option("--all", "is_all", is_flag=True, help="Every unfinished task that matches.")
@click.option("--reason", metavar="TEXT", help="The reason to record on each task.")
@options.prints
@options.takes_store
def cancel_many(store: Tessera, emit: Any, reason: str | None, is_all: bool, **selection: Any) -> None:
    """Cancel tasks by id or by filter.

    Their unfinished child tasks are cancelled too, at any depth. Without --state, the filters match every
    unfinished task. In a terminal, the command asks for confirmation unless you name tasks.

    A coding agent's task is unfinished until it lands. The exit code is 1 if its landing cannot be stopped,
    or if a task that you named was skipped and is not cancelled.

    \b
    Example:
      tessera tasks cancel --queue builds --state queued --reason "the branch is gone"
    """
    from tessera.changes.change import Phase
    from tessera.changes.lookups import changes_among, landing_warning

    given = options.given(**selection)
    selects = any(value is not False and str(value).strip() for name, value in given.items() if name != "yes")
    if reason is None and not (selects or is_all):
        everything = command("tasks", "cancel", "--all")
        raise click.UsageError(f"name tasks or give a filter. To cancel every task: {everything}")
    task_ids = selection["task_ids"]
    may_land: list[str] = []

    def cancel(named: Sequence[str], change_id: str | None) -> Any:
        result = store.cancel_tasks(named, DEFAULT_REASON if reason is None else reason, change_id=change_id)
        for found in changes_among(store, named, phase=Phase.LANDING):
            task_id = found.task.task_id
            if found.change.landed and task_id in result.passed_over:
                result.passed_over[task_id] += f", and has landed as commit {found.change.landed.landed[:12]}"
            if warning := landing_warning(found):
                result.cancelled[:] = [each for each in result.cancelled if each != task_id]
                result.passed_over[task_id] = warning
            if warning or not found.has_ended:
                may_land.append(task_id)
        return result

    try:
        _change(store, emit, "cancel", cancel, UNFINISHED, **selection)
    except ScopeDenied as error:
        single = command("cancel", task_ids[0] if task_ids else "TASK")
        raise ScopeDenied(f"{error.detail}\nA key for the queue can cancel one task: {single}") from error
    if may_land:
        raise click.exceptions.Exit(1)


@click.command()
@_selection
@options.prints
@options.takes_store
def dismiss(store: Tessera, emit: Any, **selection: Any) -> None:
    """Mark failed tasks as needing no attention.

    The tasks stay failed, but `tessera failures` and `tessera status` omit them. In a terminal, the command
    asks for confirmation unless you name tasks.

    \b
    Example:
      tessera tasks dismiss --error "no such branch"
    """
    if selection["state"] not in (None, "dead"):
        raise click.UsageError("only failed tasks can be dismissed")
    _change(store, emit, "dismiss", store.dismiss_tasks, ("dead",), **selection)


@click.command()
@_selection
@click.option("--words", type=options.TEXT, help="The new words of a task in words; may be @FILE or -.")
@click.option("--brief", type=options.DOCUMENT, metavar="JSON", help="The new input: JSON, @FILE or -.")
@click.option("--title", help="The new title.")
@click.option("--priority", type=options.Priority(), help=options.Priority.HELP)
@click.option("--to-queue", metavar="NAME", help="Move the tasks to this queue.")
@click.option(
    "--delay",
    "delay_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help="Start no earlier than this long from now; 0 removes the delay.",
)
@click.option(
    "--cancel-after",
    "cancel_after_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help="Cancel automatically this long from now; 0 means never.",
)
@options.prints
@options.takes_store
def edit(store: Tessera, emit: Any, to_queue: str | None, words: str | None, **selection: Any) -> None:
    """Edit queued tasks by id or by filter.

    Without --state, the filters match queued and waiting tasks. In a terminal, it asks for confirmation
    unless you name tasks. `tessera tasks edit TASK "several words"` is short for --words. The exit code is 1
    if a task that you named was skipped.

    \b
    Example:
      tessera tasks edit t_0198c2 --words "Summarise the Q4 report"
      tessera tasks edit --queue builds --kind docs --priority -5
      tessera tasks edit t_0198c2 --delay 0 --brief '{"target": "docs"}'
    """
    fields = ("brief", "title", "priority", "delay_seconds", "cancel_after_seconds")
    edits = options.given(queue=to_queue, **{name: selection.pop(name) for name in fields})
    arguments = selection["task_ids"]
    if words is None and not edits and len(arguments) == 2 and " " in arguments[1]:  # no id has a space
        words = arguments[1]
        selection["task_ids"] = arguments[:1]
    if words is not None:
        if "brief" in edits:
            raise click.UsageError("specify --words or --brief, not both")
        edits["brief"] = text_tasks.fields(words)["brief"]
    if not edits:
        raise click.UsageError(
            "specify what to change: --words, --priority, --to-queue, --delay, --cancel-after, --title "
            "or --brief"
        )

    def apply(task_ids: Sequence[str], change_id: str | None) -> Any:
        json_tasks = [
            task_id
            for task_id in task_ids
            if words and not (is_unknown_task(store, task_id) or _is_text(store, task_id))
        ]
        result = store.edit_tasks(
            [task_id for task_id in task_ids if task_id not in json_tasks], change_id=change_id, **edits
        )
        result.passed_over.update(dict.fromkeys(json_tasks, "its input is JSON, not words: use --brief"))
        if (
            "title" in edits
            and "brief" not in edits
            and any(_is_text(store, task_id) for task_id in result.edited)
        ):
            click.echo("warning: the worker still gets the old words. To change them, use --words.", err=True)
        return result

    _change(store, emit, "edit", apply, ("waiting", "ready"), **selection)


def _is_text(store: Tessera, task_id: str) -> bool:
    return text_tasks.is_text(store.task(task_id).labels)


@click.command()
@click.argument("change_id", metavar="CHANGE")
@options.prints
@options.takes_store
def undo(store: Tessera, emit: Any, change_id: str) -> None:
    """Undo a `retry`, `tasks cancel`, `dismiss` or `edit`.

    Undoing a retry cancels the new tasks, unless a worker has claimed them. Undoing a cancel retries the
    tasks under new ids. Undoing a dismiss makes the tasks count as failures again. Undoing an edit restores
    the previous values. A change cannot be undone after retention has deleted its events from the event log.
    The exit code is 1 if a task was skipped.

    \b
    Example:
      tessera tasks undo c_006490a1f3b2c4d0a1b2c3d4
    """
    result = store.undo_change(change_id)
    _report(emit, result)
    _exit_if_skipped(result.passed_over, _ALREADY["cancel"] + _ALREADY["retry"])


def _change(
    store: Tessera,
    emit: Any,
    action: str,
    apply: Callable[..., Any],
    default_states: Sequence[str],
    *,
    task_ids: tuple[str, ...],
    state: str | None,
    dry_run: bool,
    yes: bool,
    preview: Preview | None = None,
    **filters: Any,
) -> None:
    """Run a bulk command such as cancel on the tasks selected by id or filter, and print the result."""
    filters = options.given(**filters)
    if (worker := worker_named(store, filters.get("worker"))) != filters.get("worker"):
        options.hint(f"To change tasks, give the worker's full name: --worker {worker}")
    is_immediate = not (filters or dry_run)
    if preview and is_immediate:
        preview(task_ids, not yes)
    if task_ids and action != "retry":
        apply = partial(_to_retries, store, apply, action)
    result = _apply(action, apply, task_ids) if task_ids and is_immediate else None

    # The only argument of a retry may be the name of a queue, if no task has that id.
    may_be_queue = action == "retry" and len(task_ids) == 1 and (result is None or result.passed_over)
    if may_be_queue and "queue" not in filters and _is_queue(store, task_ids[0]):
        filters = {**filters, "queue": task_ids[0]}
        task_ids = ()

    if not task_ids:
        if action in ("retry", "dismiss"):
            filters["unresolved"] = True
        searches = [{**filters, "state": one_state} for one_state in ((state,) if state else default_states)]
        matches = _confirmed_matches(store, searches, action, preview, dry_run=dry_run, yes=yes)
        if not dry_run:
            _report(emit, _apply(action, apply, matches))
    elif filters:
        raise click.UsageError("specify task ids or filters, not both")
    elif result is None:  # a dry run with task ids
        _announce(len(task_ids), action)
        if preview:
            exact = dict.fromkeys(task_ids, "")
            expanded = _take_prefixes(store, exact)  # removes them from `exact`
            preview([*expanded, *exact], False)
    else:  # the complete ids are done, and those that were skipped may be abbreviations
        expanded = _take_prefixes(store, result.passed_over)
        if preview:
            preview(expanded, not yes)
        result = _apply(action, apply, expanded, result)
        _report(emit, result)
        if action == "retry":
            _advise_on_skipped(store, result.passed_over)
        if result.passed_over and click.get_current_context().info_name == "retry":
            if may_be_queue and is_unknown_task(store, task_ids[0]):
                raise NotFound(f"no task or queue is named {task_ids[0]!r}{queue_hint(store, task_ids[0])}")
            raise click.exceptions.Exit(1)
        _exit_if_skipped(result.passed_over, _ALREADY.get(action, ()))


def _advise_on_skipped(store: Tessera, passed_over: dict[str, str]) -> None:
    """Suggest what to do about the first few tasks that a retry has skipped."""
    for task_id in list(passed_over)[:SAMPLE]:
        hint_at_children(store, task_id)
        if advice := next_steps.advice_for_retry(store, task_id):
            options.hint(advice)


def _exit_if_skipped(passed_over: dict[str, str], harmless: tuple[str, ...]) -> None:
    """Exit with an error if a task was skipped, unless the reason starts with one of `harmless`."""
    if not all(reason.startswith(harmless) for reason in passed_over.values()):
        raise click.exceptions.Exit(1)


def _to_retries(
    store: Tessera, apply: Callable[..., Any], action: str, task_ids: Sequence[str], change_id: str | None
) -> Any:
    """Apply an action to the named tasks, or to the retries that have replaced them."""
    current = [retries.latest_id(store, task_id, or_cancelled=action != "dismiss") for task_id in task_ids]
    return apply(current, change_id=change_id)


def _apply(action: str, apply: Callable[..., Any], task_ids: Sequence[str], result: Any = None) -> Any:
    """Apply an action to tasks in batches, and return the combined result.

    All batches share one `change_id`, so that `tessera tasks undo` reverts them together. To include the
    tasks of an earlier call in the same undo, pass that call's return value as `result`.
    """
    size = max(len(task_ids), 1) if action == "retry" else PAGE_MAX  # a requeue orders its own batches
    for start in range(0, len(task_ids), size):
        part = apply(task_ids[start : start + size], change_id=result and result.change_id)
        result = part if result is None else _merged(result, part)
        if action != "retry":
            _report_progress(len(task_ids), start + size)
    return result or apply([], change_id=None)


def _merged(first: Any, second: Any) -> Any:
    """Merge the results of two batches into one, by adding counts and concatenating collections."""
    from msgspec import structs

    fields = structs.asdict(first)
    for name, value in structs.asdict(second).items():
        if value and name != "change_id":
            before = fields[name] or type(value)()
            fields[name] = before | value if isinstance(value, dict) else before + value
    return type(first)(**fields)


def _take_prefixes(store: Tessera, skipped: dict[str, str]) -> list[str]:
    """Resolve abbreviated task ids that a bulk operation did not recognize, and return the full ids.

    `skipped` maps each id that the operation skipped to the reason, and is updated in place. Resolved ids are
    removed from `skipped`. For an ambiguous id, the reason is replaced with a list of the matching tasks.
    """
    task_ids = []
    for prefix in list(skipped):
        try:
            task_id = expand_task_id(store, prefix)
            if task_id != prefix:
                task_ids.append(task_id)
                del skipped[prefix]
        except NotFound as error:
            skipped[prefix] = error.detail
    return task_ids


def _is_queue(store: Tessera, name: str) -> bool:
    return is_unknown_task(store, name) and any(queue.name == name for queue in store.queues())


def _confirmed_matches(
    store: Tessera,
    searches: list[dict[str, Any]],
    action: str,
    preview: Preview | None,
    *,
    dry_run: bool,
    yes: bool,
) -> list[str]:
    """Preview the matching tasks, ask for confirmation in a terminal, and return their ids."""
    from tessera.monitoring.triage.paging import full_page

    now = store.counts().as_of  # the user does not confirm tasks that change after this
    searches = [{"until": now, **search} for search in searches]
    count = sum(store.count_tasks(**search) for search in searches)
    _announce(count, action)
    sample = [task for criteria in searches for task in full_page(store.find_tasks, SAMPLE, **criteria).tasks]
    sample = sample[:SAMPLE]
    for task in sample:
        click.echo(f"  {task.task_id}  {task.queue}  {visible(task.title or task.kind)}", err=True)
    if count > len(sample):
        click.echo(f"  and {count - len(sample)} more", err=True)
    if preview and count:
        preview(_matching_ids(store, searches, action), False)
    if dry_run or not count:
        return []
    if not yes and sys.stdin.isatty():
        click.confirm(f"{action.capitalize()} {count}?", abort=True, err=True)
    return _matching_ids(store, searches, action)


def _matching_ids(store: Tessera, searches: list[dict[str, Any]], action: str) -> list[str]:
    # Collect all ids first: ending one task may start others, which the filters would then miss.
    task_ids = [
        task.task_id for search in searches for task in all_items(store.find_tasks, limit=PAGE_MAX, **search)
    ]
    if action == "retry":
        task_ids.reverse()  # oldest first, so that the retries keep their order in the queue
    return task_ids


def _announce(count: int, action: str) -> None:
    click.echo(f"{count} task{'' if count == 1 else 's'} to {action}", err=True)


def _report_progress(total: int, handled: int) -> None:
    if total > TASKS_PER_CHANGE_MAX:
        click.echo(f"{min(handled, total)} of {total}", err=True)


def _report(emit: Any, result: Any) -> None:
    """Print a result. If it has warnings, print the first few on standard error."""
    emit(result)
    warnings = list((getattr(result, "warnings", None) or {}).values())
    for warning in warnings[:SAMPLE]:
        click.echo(warning, err=True)
    if len(warnings) > SAMPLE:
        click.echo(f"There are {len(warnings) - SAMPLE} more warnings; --json lists them.", err=True)
