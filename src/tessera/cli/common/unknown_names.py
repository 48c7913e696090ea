"""Expand unique prefixes of task ids, the numbers of plan items, and the names that `id=` gives those.

A command first tries the id exactly as the user typed it, and uses this module only if that attempt fails. An
exact id therefore costs no extra request.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.core.errors import Forbidden, InvalidRequest, NotFound, ScopeDenied, TesseraError
from tessera.core.states import state_word
from tessera.core.text.safe_text import shortened, visible

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.monitoring.triage.models import FoundTask

_CANDIDATES_MAX: Final = 10
_GENERATED: Final = re.compile("t_[0-9a-f]{32}|(delegated|do)-[0-9a-f]{12}")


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
                else tuple(expand_task_id(store, v) for v in value)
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
    from tessera.plans import lookup

    try:
        return [
            task
            for each in lookup.task_ids(store, key)
            for task in store.find_tasks(limit=1, id_prefix=each).tasks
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
