"""Keep a task's text up to date with its issue, until an agent starts on it."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.issues import text
from tessera.landing.lifecycle import issue_messages
from tessera.library import Tessera
from tessera.repository.forges.model import Comment, Forge, Issue


def update_task_text(
    forge: Forge, store: Tessera, issue: Issue, comments: Sequence[Comment], task: UserTask
) -> bool:
    """Give `task` the current text of `issue` if possible. Otherwise `relay` sends the changes as messages.

    Return False if the issue names a new dependency, which the store cannot add to a task.
    """
    described = text.read(forge, issue, comments)
    last = task.last
    with suppress(NotFound, Forbidden, ScopeDenied):
        stored = store.task(task.task_ids[-1])
        if described is None or described.text == (before := str(stored.brief.get("do"))):
            return True
        if not {*described.depends_on} <= {*text.dependencies_in(before)}:
            return False
        is_later_round = len(task.task_ids) > 1 or last.task_id != task.task_ids[0]
        has_run = last.failures or stored.parks or stored.children
        if is_later_round or has_run or store.handover(last.task_id).checkpoint is not None:
            return True
        if not issue_messages.received(store, stored):  # the new text would repeat them
            edit = {**stored.brief, "do": described.text}
            store.edit_tasks([last.task_id], brief=edit, title=described.title or None)
    return True
