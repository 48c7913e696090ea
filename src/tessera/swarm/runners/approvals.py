"""Look up which actions and extra spending people have approved for a task.

When an agent needs permission to run a tool or exceed its budget, Tessera asks a person. Approvals are looked
up by the subject of that question, so an answer allows only what the person read.

An agent must not be able to approve its own requests. Its tools can neither ask nor answer approval
questions. Approvals are never read from data that the agent can write, such as the task's saved state.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.core.purposes import Purpose
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.swarm.permissions.rules import ALLOW, ALWAYS, REFUSE, Request
from tessera.user_tasks.calls import CALL_KIND

_UNREADABLE: Final = (Forbidden, NotFound, ScopeDenied)  # removed by retention, or hidden from this key


class Approvals:
    """The answers that people have given to one task's permission and spending requests.

    The constructor and `refresh` query the store. A task created by a requeue inherits the original task's
    granted permissions, but not its refusals or spending approvals.

    Attributes:
        spending: The answers (`ALLOW` or `REFUSE`) to requests for more budget, by `Request.key`.
    """

    def __init__(self, store: Tessera, task_id: str, relatives: Sequence[str] = ()) -> None:
        """Load the task's approvals from the store.

        `relatives` are the ids of the tasks that share this task's budget. If a person allowed any of them to
        exceed the budget, this task may too.
        """
        self._store = store
        self._task_id = task_id
        self._inherited: list[Question] = []
        for other in _predecessors(store, task_id):
            self._inherited += _allowed(store, other, "permission")
        for other in relatives:
            self._inherited += _allowed(store, other, "budget")
        self.refresh()

    def refresh(self) -> None:
        """Reload the answers to this task's questions from the store."""
        self._decided = self._inherited + _decided(self._store, self._task_id)
        self.spending = {
            "spend more than {exceeded} {unit} on this task".format_map(asked.subject): str(asked.answer)
            for asked in self._decided
            if asked.purpose == "budget" and asked.subject.get("scope") == "task"
        }

    def decision(self, request: Request) -> str | None:
        """Return the latest answer to `request` (`ALLOW` or `REFUSE`), or None if it has no answer."""
        wanted = request.purpose, request.subject
        for asked in reversed(self._decided):
            if (asked.purpose, asked.subject) == wanted:
                return REFUSE if asked.answer == REFUSE else ALLOW
        return None


def budget_relatives(store: Tessera, task_id: str) -> list[str]:
    """Return the ids of the other tasks that share a task's budget.

    These are its parent, subtasks, siblings and so on, within the same queue. They share one budget because
    an agent could otherwise multiply its budget by creating subtasks. The calls of a workflow have separate
    budgets.
    """
    own = store.task(task_id)
    found, seen, pending = [], {task_id}, [own]
    while pending:
        task = pending.pop()
        for other_id in {*task.children, task.parent_id or task_id} - seen:
            seen.add(other_id)
            with suppress(*_UNREADABLE):
                if (other := store.task(other_id)).queue == own.queue and (other.kind == CALL_KIND) == (
                    own.kind == CALL_KIND
                ):
                    found.append(other_id)
                    pending.append(other)
    return found


def _predecessors(store: Tessera, task_id: str) -> Iterator[str]:
    with suppress(*_UNREADABLE):
        while (earlier := store.task(task_id).requeued_from) is not None:
            yield (task_id := earlier)


def _allowed(store: Tessera, task_id: str, purpose: Purpose) -> list[Question]:
    """Return a task's requests with this purpose whose latest answer allows them."""
    with suppress(*_UNREADABLE):
        latest = {
            json_text(asked.subject): asked for asked in _decided(store, task_id) if asked.purpose == purpose
        }
        return [asked for asked in latest.values() if asked.answer != REFUSE]
    return []


def _decided(store: Tessera, task_id: str) -> list[Question]:
    """Return the questions of a task that a person has allowed or refused, oldest first."""
    pages = all_pages(store.questions, task_id, limit=PAGE_MAX)
    return [asked for page in pages for asked in page.questions if asked.answer in (ALLOW, ALWAYS, REFUSE)]
