"""Keep a task's text up to date with its issue, until an agent starts on it."""

from __future__ import annotations

from contextlib import suppress

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.library import Tessera
from tessera.swarm.dependencies.task_status import UserTask
from tessera.swarm.forges.model import Forge, Issue
from tessera.swarm.issues import text


def apply(forge: Forge, store: Tessera, issue: Issue, task: UserTask) -> bool:
    """Give `task` the current text of `issue` if possible. Return False if an edit was left out."""
    described = text.read(forge, issue, forge.comments(issue.number))
    last = task.last
    with suppress(NotFound):
        brief = store.task(task.task_ids[-1]).brief
        if described is None or described.text == (before := str(brief.get("do"))):
            return True
        has_started = len(task.task_ids) > 1 or last.task_id != task.task_ids[0] or last.failures
        # The store cannot add a dependency to a task.
        is_possible = {*described.depends_on} <= {*text.dependencies_in(before)} and not has_started
        if is_possible and store.handover(last.task_id).checkpoint is None:
            with suppress(Forbidden, ScopeDenied):
                edit = {**brief, "do": described.text}
                if store.edit_tasks([last.task_id], brief=edit, title=described.title or None).edited:
                    return True
        return text.description_in(described.text) == text.description_in(before)
    return True
