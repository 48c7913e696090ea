"""Record which forge issue a task was created from, and whether that issue still wants the task.

An issue's task has the fixed id `REPO-issue-NUMBER`, such as `shop-issue-7`. If the issue is withdrawn and
later reopened or labelled again, it gets a new task: `shop-issue-7.2`, then `shop-issue-7.3`, and so on.

An issue is *withdrawn* when it is closed or loses its label. The *forge* is its host, such as GitHub.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct

from tessera.changes.lookups import find_change, predecessors
from tessera.core.documents import lenient
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.queue.state.removed_tasks import was_removed
from tessera.repository.forges.model import Issue

ORIGIN: Final = "forge_issue"  # the key of `Origin` in a brief
_OLD_GENERATIONS: Final = range(1, 1_000)


class Origin(Struct, frozen=True):
    """A reference to a forge issue, stored in the input of the task that was created from it."""

    repository: str  # OWNER/NAME
    number: int
    url: str
    generation: int = 0  # 1 in the issue's first task; releases up to 0.9 did not store it


def origin_in(brief: Any) -> Origin | None:
    """Return the issue reference in `brief`, the task's input, or None if there is none."""
    return lenient.convert(brief, Origin, key=ORIGIN)


def issue_of(store: Tessera, task: TaskView, repository: str) -> tuple[int, str] | None:
    """Return the issue in `repository` that a task or subtask works on: its number, and its own task's id."""
    with suppress(NotFound, Forbidden, ScopeDenied):
        while not (source := origin_in(task.brief)):
            if task.parent_id is None:
                return None
            task = store.task(task.parent_id)
        if source.repository.lower() == repository.lower():
            return source.number, task.task_id
    return None


def is_wanted(issue: Issue, label: str) -> bool:
    """Return True if an issue is open and has the `label` that gives it to the agents."""
    return issue.is_open and label.casefold() in map(str.casefold, issue.labels)


def task_id_for(repository: str, number: int, generation: int) -> str:
    """Return the id of an issue's task: `NAME-issue-7` at first, then `NAME-issue-7.2`, and so on."""
    name = re.sub(r"[^a-z0-9]+", "-", repository.rpartition("/")[2].lower()).strip("-")
    return f"{name[:60] or 'repository'}-issue-{number}" + (f".{generation}" if generation > 1 else "")


def generation_of(source: Origin, change_id: str) -> int | None:
    """Return which of its issue's tasks a change is, from 1. Return None if it is only a copy of one."""
    for generation in [source.generation] if source.generation else _OLD_GENERATIONS:
        if task_id_for(source.repository, source.number, generation) == change_id:
            return generation
    return None


def replacement_of(store: Tessera, task_id: str) -> str | None:
    """Return the id of the next task of the same issue, or None. `task_id` may be any of a change's ids."""
    found = find_change(store, task_id)
    source = origin_in(found.task.brief) if found else None
    if found is None or source is None:
        return None
    changes = [*predecessors(store, found), found]
    generation = generation_of(source, changes[0].change.change_id)
    if generation is None:
        return None
    next_id = task_id_for(source.repository, source.number, generation + 1)
    try:
        return store.task(next_id).task_id
    except NotFound as error:
        return next_id if was_removed(error) else None


def withdrawn_at(store: Tessera, task_ids: Iterable[str]) -> str | None:
    """Return when the issue of a task was withdrawn, or None if it never was or has been restored.

    `task_ids` are the ids of the task, its retries and its follow-ups. One that was added later was started
    by a person, and continues regardless of the issue.
    """
    marks = []
    for task_id in task_ids:
        with suppress(NotFound):
            notes = store.notes(task_id, limit=PAGE_MAX).notes
            marks += [
                (note.created_at, note.kind)
                for note in notes
                if note.kind in ("issue_closed", "issue_reopened")
            ]
    created_at, kind = max(marks, default=(None, None))
    return created_at if kind == "issue_closed" else None
