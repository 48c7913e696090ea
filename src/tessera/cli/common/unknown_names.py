"""Work out what the user meant by a queue name or a task id that does not exist.

For a queue, suggest a similar name, or create the queue. For a task, expand a unique prefix of its id, the
number of a plan item, or the name that `id=` gives that item.

A command first tries an id exactly as the user typed it, so an exact id costs no extra request.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common.command_lines import command, corrected
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, ScopeDenied, TesseraError
from tessera.core.states import state_word
from tessera.core.text.safe_text import shortened, visible

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.monitoring.triage.models import FoundTask

EXAMPLE_QUEUE: Final = "jobs"
ADD_A_TASK: Final = 'Add a task: tessera enqueue jobs "Say hello"'
# Matches the store's error message for an unknown queue. The groups are the name and the advice.
_UNKNOWN: Final = re.compile(r"queue (\S+?)(?: does not exist)?(: define it first)")
_CANDIDATES_MAX: Final = 10
_GENERATED: Final = re.compile("t_[0-9a-f]{32}|(delegated|do)-[0-9a-f]{12}")  # ids that no user chose


@contextmanager
def suggesting_queues(store: Tessera) -> Iterator[None]:
    """Add the next step to any error about an unknown queue that the `with` block raises."""
    try:
        yield
    except NotFound as error:
        unknown = _UNKNOWN.search(error.detail)
        if not unknown:
            raise
        name = unknown[1]
        lines = [error.detail]
        if similar := _most_similar(store, name):
            lines = [error.detail.replace(unknown[2], f": did you mean {similar}?")]
            if again := corrected(name, similar):
                lines.append(f"If so: {again}")
        lines.append(f"To create the queue: {command('queues', 'define', name)}")
        raise NotFound("\n".join(lines), **error.extra) from error


def naming_the_queue(missing_store: NotFound) -> NotFound:
    """Complete the advice in the error for a missing store with the queue that the command names."""
    ctx = click.get_current_context(silent=True)
    if ctx is None:
        return missing_store
    define = command("queues", "define", ctx.params.get("queue") or EXAMPLE_QUEUE)
    return NotFound(missing_store.detail.replace("tessera queues define NAME", define))


def create_if_missing(store: Tessera, name: str) -> None:
    """Create a queue in a local store and report it, unless the queue or one with a similar name exists.

    A shared store's queues are created deliberately, because a task in a mistyped queue would never run.
    """
    from tessera.core.locations.store_urls import is_file

    params = click.get_current_context().params
    if is_file(params["url"]) and _most_similar(store, name) is None:
        with suppress(Forbidden, ScopeDenied):  # adding the task then reports the missing queue
            store.define_queue(name)
            click.echo(f"created a new queue: {name}", err=True)


def valid_name(text: str) -> str:
    """Return a name for a queue or a schedule that resembles `text`."""
    return "-".join(re.findall("[a-z0-9]+", text.lower()))[:64] or EXAMPLE_QUEUE


def queue_hint(store: Tessera, name: str) -> str:
    """Return ": did you mean X?", where X is the existing queue whose name is closest to `name`.

    Return an empty string if no queue has a similar name.
    """
    similar = _most_similar(store, name)
    return f": did you mean {similar}?" if similar else ""


def _most_similar(store: Tessera, name: str) -> str | None:
    from tessera.core.documents.decoding_errors import nearest

    with suppress(TesseraError):  # the original error is enough
        return nearest(name, [queue.name for queue in store.queues()])
    return None


def expand_params(store: Tessera, values: dict[str, Any], id_type: object) -> dict[str, Any]:
    """Replace abbreviated task ids in the current command's arguments with full ids.

    Only parameters of type `id_type` hold task ids. Return the values that changed, keyed by parameter name.
    """
    expanded: dict[str, Any] = {}
    for param in click.get_current_context().command.params:
        if param.type is id_type and param.name and (value := values.get(param.name)):
            full = (
                expand_task_id(store, value)
                if isinstance(value, str)
                else tuple(expand_task_id(store, prefix) for prefix in value)
            )
            if full != value:
                expanded[param.name] = full
    return expanded


def expand_task_id(store: Tessera, prefix: str) -> str:
    """Expand an abbreviated task id to the full id.

    Return `prefix` unchanged if it is already a full id, or is neither the start of an id nor a plan item.

    Raise `NotFound`, listing the candidates, if `prefix` is ambiguous. For ids that users chose, that
    includes a prefix that ends in the middle of a number, so `job-1` never expands to `job-10`.
    """
    if not is_unknown_task(store, prefix):
        return prefix
    try:
        page = store.find_tasks(limit=_CANDIDATES_MAX, id_prefix=prefix)
    except TesseraError:  # it is not a valid prefix, or this key cannot search
        return prefix
    tasks = page.tasks or _plan_items(store, prefix)
    if not tasks:
        return prefix
    first = tasks[0].task_id
    splits_number = first[len(prefix) - 1 : len(prefix) + 1].isdigit() and not _GENERATED.fullmatch(first)
    if len(tasks) == 1 and not (page.tasks and splits_number):
        title = "" if page.tasks else f" ({visible(shortened(tasks[0].title, 60))})"
        click.echo(f"Using task {first}{title}.", err=True)
        return first
    lines = [
        f"  {task.task_id}  {'waiting' if task.wait_reason else state_word(task.state)}  "
        f"{visible(shortened(task.title, 40))}"
        for task in tasks
    ]
    more = ["  and more"] if page.next else []
    which = "these start with it" if page.tasks else "these have it as their number or `id=`"
    raise NotFound("\n".join([f"no task has the id {prefix!r}; {which}:", *lines, *more]))


def _plan_items(store: Tessera, key: str) -> list[FoundTask]:
    """Return the newest task of each plan item that has the setting `id=key`, or the number `key`."""
    from tessera.plans import matching

    try:
        return [
            task
            for task_id in matching.task_ids_by_name(store, key)
            for task in store.find_tasks(limit=1, id_prefix=task_id).tasks
        ]
    except (Forbidden, InvalidRequest, ScopeDenied):
        return []


def is_unknown_task(store: Tessera, task_id: str) -> bool:
    """Return True if no task has this exact id. A task that retention has removed still counts as known."""
    return _is_not_found(store.task, task_id) and _is_not_found(store.removed_task, task_id)


def _is_not_found(fetch: Callable[[str], object], task_id: str) -> bool:
    try:
        fetch(task_id)
    except TesseraError as error:
        return isinstance(error, NotFound)
    return False
