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

from tessera.changes.lookups import steps_of
from tessera.changes.names import original_id
from tessera.core.documents import lenient
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.landing.lifecycle.team_tasks import attempts_of
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.queue.state.removed_tasks import was_removed
from tessera.repository.forges.model import Issue

ORIGIN: Final = "forge_issue"  # the key of `Origin` in a brief
_ISSUE_TASK: Final = re.compile(r"(.+-issue-\d+)(?:\.(\d+))?")


class Origin(Struct, frozen=True):
    """A reference to a forge issue, stored in the input of the task that was created from it."""

    repository: str  # OWNER/NAME
    number: int
    url: str


def origin_in(brief: Any) -> Origin | None:
    """Return the issue reference in `brief`, the task's input, or None if there is none."""
    return lenient.convert(brief, Origin, key=ORIGIN)


def issue_of(store: Tessera, task: TaskView, repository: str) -> tuple[int, str] | None:
    """Return the issue in `repository` that a task or subtask works on: its number, and its own task's id."""
    with suppress(NotFound, Forbidden, ScopeDenied):
        while not (source := origin_in(task.brief)):
            task = store.task(attempts_of(task)[0])
            if task.parent_id is None:
                return None
            task = store.task(task.parent_id)
        if source.repository.lower() == repository.lower():
            return source.number, task.task_id
    return None


def is_wanted(issue: Issue, label: str) -> bool:
    """Return True if an issue is open and has the `label` that gives it to the agents."""
    return issue.is_open and label.casefold() in map(str.casefold, issue.labels)


def generation_of(task_id: str) -> tuple[str, int] | None:
    """Split the id `shop-issue-7.2` into `("shop-issue-7", 2)`. Return None unless it is an issue's."""
    match = _ISSUE_TASK.fullmatch(original_id(task_id))
    return (match[1], int(match[2] or 1)) if match else None


def replacement_of(store: Tessera, task_id: str) -> str | None:
    """Return the id of the next task of the same issue, or None. `task_id` may be any of a task's ids."""
    steps = steps_of(lambda step_id, follow: store.task(step_id, follow=follow), task_id)
    is_from_issue = any(origin_in(step.task.brief) for step in steps)
    if not is_from_issue or (name_and_generation := generation_of(steps[0].task.task_id)) is None:
        return None
    name, generation = name_and_generation
    next_id = f"{name}.{generation + 1}"
    try:
        return store.task(next_id).task_id
    except NotFound as error:
        return next_id if was_removed(error) else None


def withdrawn_at(store: Tessera, task_ids: Iterable[str]) -> str | None:
    """Return when the issue of a task was withdrawn, or None if it never was or has been restored.

    `task_ids` are the ids of the task's rounds. A round that began later was started by a person, and
    continues regardless of the issue.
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
