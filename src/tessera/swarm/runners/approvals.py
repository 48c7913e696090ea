"""Derive what a task may do and spend from the questions that people have answered.

A request is identified by the text of its question, so an answer allows exactly what the person read. Nothing
is taken from the checkpoint. The agent's tools can neither ask such a question nor answer one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.library import Tessera
from tessera.mcp.held_tools import APPROVAL_PREFIX
from tessera.queue.models import Question
from tessera.swarm.runners.permissions import ALLOW, ALWAYS, REFUSE, Request

_SPEND: Final = f"{APPROVAL_PREFIX} spend "
_UNREADABLE: Final = (Forbidden, NotFound, ScopeDenied)  # removed by retention, or hidden from this key


def decision_of(question: Question) -> str | None:
    """Return `ALLOW`, `ALWAYS` or `REFUSE` if a question asks for an approval and has such an answer."""
    schema, answer = question.answer_schema, question.answer
    is_approval = (
        question.question.startswith(APPROVAL_PREFIX) and isinstance(schema, dict) and "enum" in schema
    )
    return str(answer) if is_approval and answer in (ALLOW, ALWAYS, REFUSE) else None


class Approvals:
    """The decisions that apply to one task. Creating it and `refresh` query the store.

    A requeued task keeps what its predecessors were allowed to do. It asks again about what they were
    refused, and gets a new budget.

    Attributes:
        spending: The decisions about the task's budget, by the request's key.
    """

    def __init__(self, store: Tessera, task_id: str, relatives: Sequence[str] = ()) -> None:
        """Read the decisions. `relatives` are the other tasks that share this task's budget."""
        self._store = store
        self._task_id = task_id
        self._inherited: dict[str, str] = {}
        for other in _predecessors(store, task_id):
            self._inherited |= _allowed(store, other, spending=False)
        for other in relatives:
            self._inherited |= _allowed(store, other, spending=True)
        self.refresh()

    def refresh(self) -> None:
        """Read the answers that the task's own questions have received since."""
        self._decisions = self._inherited | _decisions(self._store, self._task_id)
        self.spending = {
            Request("spend", text.removeprefix(_SPEND).removesuffix("?")).key: decision
            for text, decision in self._decisions.items()
            if text.startswith(_SPEND)
        }

    def decision(self, request: Request) -> str | None:
        """Return `ALLOW` or `REFUSE` according to the latest answer, or None if there is no answer."""
        return self._decisions.get(request.question)


def budget_relatives(store: Tessera, task_id: str) -> list[str]:
    """Return the other tasks of a task's queue that were split from the same original task, including it.

    They share one budget, because an agent could otherwise multiply its own by splitting.
    """
    own = store.task(task_id)
    found, seen, pending = [], {task_id}, [own]
    while pending:
        task = pending.pop()
        for other_id in {*task.children, task.parent_id or task_id} - seen:
            seen.add(other_id)
            with suppress(*_UNREADABLE):
                if (other := store.task(other_id)).queue == own.queue:
                    found.append(other_id)
                    pending.append(other)
    return found


def _predecessors(store: Tessera, task_id: str) -> Iterator[str]:
    with suppress(*_UNREADABLE):
        while (earlier := store.task(task_id).requeued_from) is not None:
            yield (task_id := earlier)


def _allowed(store: Tessera, task_id: str, *, spending: bool) -> dict[str, str]:
    """Return another task's approvals: either those about its budget, or all others."""
    with suppress(*_UNREADABLE):
        return {
            text: decision
            for text, decision in _decisions(store, task_id).items()
            if decision == ALLOW and text.startswith(_SPEND) == spending
        }
    return {}


def _decisions(store: Tessera, task_id: str) -> dict[str, str]:
    """Return the decisions on a task's questions, by the question's text."""
    page = store.questions(task_id, limit=PAGE_MAX)
    questions = list(page.questions)
    while page.next is not None:
        page = store.questions(task_id, limit=PAGE_MAX, after=page.next)
        questions += page.questions
    return {
        question.question: REFUSE if decision == REFUSE else ALLOW
        for question in questions
        if (decision := decision_of(question))
    }
