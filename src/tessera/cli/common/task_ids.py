"""Expand unique prefixes of task ids.

A command first tries the id exactly as the user typed it, and uses this module only if that attempt fails. An
exact id therefore costs no extra request.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.core.errors import NotFound, TesseraError
from tessera.core.safe_text import shortened, visible

if TYPE_CHECKING:
    from tessera.library import Tessera

_CANDIDATES_MAX: Final = 10
_GENERATED: Final = re.compile("t_[0-9a-f]{32}")


def expand_params(store: Tessera, values: dict[str, Any], id_type: object) -> dict[str, Any]:
    """Replace abbreviated task ids in the current command's arguments with full ids.

    Only parameters of type `id_type` hold task ids. Return the values that changed, keyed by parameter name.
    """
    expanded: dict[str, Any] = {}
    for param in click.get_current_context().command.params:
        if param.type is id_type and param.name and (value := values.get(param.name)):
            full = expand(store, value) if isinstance(value, str) else tuple(expand(store, v) for v in value)
            if full != value:
                expanded[param.name] = full
    return expanded


def expand(store: Tessera, prefix: str) -> str:
    """Expand an abbreviated task id to the full id.

    Return `prefix` unchanged if it is already a full id, or if no id starts with it.

    Raise `NotFound`, listing the candidates, if `prefix` is ambiguous. For ids that users chose, that
    includes a prefix that ends in the middle of a number, so `job-1` never expands to `job-10`.
    """
    if not is_unknown(store, prefix):
        return prefix
    try:
        page = store.find_tasks(limit=_CANDIDATES_MAX, id_prefix=prefix)
    except TesseraError:  # an older service cannot search by prefix
        return prefix
    if not page.tasks:
        return prefix
    first = page.tasks[0].task_id
    splits_number = first[len(prefix) - 1 : len(prefix) + 1].isdigit() and not _GENERATED.fullmatch(first)
    if len(page.tasks) == 1 and not splits_number:
        click.echo(f"Using task {first}.", err=True)
        return first
    lines = [f"  {task.task_id}  {task.state}  {visible(shortened(task.title, 40))}" for task in page.tasks]
    more = ["  and more"] if page.next else []
    raise NotFound("\n".join([f"no task has the id {prefix!r}; these start with it:", *lines, *more]))


def is_unknown(store: Tessera, task_id: str) -> bool:
    """Return True if no task has this exact id. A task that retention has removed still counts as known."""
    return _is_not_found(store.task, task_id) and _is_not_found(store.removed_task, task_id)


def _is_not_found(fetch: Callable[[str], object], task_id: str) -> bool:
    try:
        fetch(task_id)
    except TesseraError as error:
        return isinstance(error, NotFound)
    return False
