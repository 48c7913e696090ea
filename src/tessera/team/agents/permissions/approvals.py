"""Look up which actions and extra spending people have approved for a task.

When an agent needs permission to run a tool or exceed its budget, Tessera asks a person. Approvals are looked
up by the subject of that question, so an answer allows only what the person read.

An agent must not be able to approve its own requests. Its tools can neither ask nor answer approval
questions. Approvals are never read from data that the agent can write, such as the task's saved state.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.operations.paging import all_pages
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository.permissions.rules import ALLOW, ALWAYS, REFUSE, Request

_UNREADABLE: Final = (Forbidden, NotFound, ScopeDenied)  # removed by retention, or hidden from this key


class Approvals:
    """The answers that people have given to one task's permission and spending requests.

    The constructor and `refresh` query the store. A task created by a requeue inherits the original task's
    granted permissions, but not its refusals or spending approvals.
    """

    def __init__(self, store: Tessera, task_id: str) -> None:
        self._store = store
        self._task_id = task_id
        self._inherited = [
            asked for other in _predecessors(store, task_id) for asked in _allowed(store, other)
        ]
        self.refresh()

    def refresh(self) -> None:
        """Reload the answers to this task's questions from the store."""
        self._decided = self._inherited + _decided(self._store, self._task_id)

    def decision(self, request: Request) -> str | None:
        """Return the latest answer to `request` (`ALLOW` or `REFUSE`), or None if it has no answer."""
        wanted = request.purpose, request.subject
        for asked in reversed(self._decided):
            if (asked.purpose, asked.subject) == wanted:
                return REFUSE if asked.answer == REFUSE else ALLOW
        return None


def _predecessors(store: Tessera, task_id: str) -> Iterator[str]:
    with suppress(*_UNREADABLE):
        while (earlier := store.task(task_id).requeued_from) is not None:
            task_id = earlier
            yield task_id


def _allowed(store: Tessera, task_id: str) -> list[Question]:
    """Return a task's permission requests whose latest answer allows them."""
    with suppress(*_UNREADABLE):
        latest = {
            json_text(asked.subject): asked
            for asked in _decided(store, task_id)
            if asked.purpose == "permission"
        }
        return [asked for asked in latest.values() if asked.answer != REFUSE]
    return []


def _decided(store: Tessera, task_id: str) -> list[Question]:
    """Return the questions of a task that a person has allowed or refused, oldest first."""
    pages = all_pages(store.questions, task_id, limit=PAGE_MAX)
    return [asked for page in pages for asked in page.questions if asked.answer in (ALLOW, ALWAYS, REFUSE)]
