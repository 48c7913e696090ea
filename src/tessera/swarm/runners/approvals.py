"""Look up which actions and extra spending people have approved for a task.

When an agent needs permission to run a tool or exceed its budget, Tessera asks a person. Approvals are looked
up by the exact text of that question, so an answer allows only what the person read.

An agent must not be able to approve its own requests. Its tools can neither ask nor answer approval
questions. Approvals are never read from data that the agent can write, such as the task's saved state.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.library import Tessera
from tessera.mcp.held_tools import APPROVAL_PREFIX
from tessera.queue.models import Question
from tessera.swarm.permissions.rules import ALLOW, ALWAYS, REFUSE, Request
from tessera.user_tasks.calls import CALL_KIND

_SPEND: Final = f"{APPROVAL_PREFIX} spend "
_UNREADABLE: Final = (Forbidden, NotFound, ScopeDenied)  # removed by retention, or hidden from this key


def decision_of(question: Question) -> str | None:
    """Return a person's answer to an approval question: `ALLOW`, `ALWAYS` or `REFUSE`.

    Return None if the question is not an approval question or has none of these answers.
    """
    schema, answer = question.answer_schema, question.answer
    is_approval = (
        question.question.startswith(APPROVAL_PREFIX) and isinstance(schema, dict) and "enum" in schema
    )
    return str(answer) if is_approval and answer in (ALLOW, ALWAYS, REFUSE) else None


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
        self._inherited: dict[str, str] = {}
        for other in _predecessors(store, task_id):
            self._inherited |= _allowed(store, other, spending=False)
        for other in relatives:
            self._inherited |= _allowed(store, other, spending=True)
        self.refresh()

    def refresh(self) -> None:
        """Reload the answers to this task's questions from the store."""
        self._decisions = self._inherited | _decisions(self._store, self._task_id)
        self.spending = {
            Request("spend", text.removeprefix(_SPEND).removesuffix("?")).key: decision
            for text, decision in self._decisions.items()
            if text.startswith(_SPEND)
        }

    def decision(self, request: Request) -> str | None:
        """Return the latest answer to `request` (`ALLOW` or `REFUSE`), or None if it has no answer."""
        return self._decisions.get(request.question)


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


def _allowed(store: Tessera, task_id: str, *, spending: bool) -> dict[str, str]:
    """Return a task's approved requests, as a dict that maps each request's text to `ALLOW`.

    If `spending` is True, return only spending requests. Otherwise return only permission requests.
    """
    with suppress(*_UNREADABLE):
        return {
            text: decision
            for text, decision in _decisions(store, task_id).items()
            if decision == ALLOW and text.startswith(_SPEND) == spending
        }
    return {}


def _decisions(store: Tessera, task_id: str) -> dict[str, str]:
    """Return `ALLOW` or `REFUSE` for each answered approval question of a task, by the question's text."""
    return {
        question.question: REFUSE if decision == REFUSE else ALLOW
        for page in all_pages(store.questions, task_id, limit=PAGE_MAX)
        for question in page.questions
        if (decision := decision_of(question))
    }
