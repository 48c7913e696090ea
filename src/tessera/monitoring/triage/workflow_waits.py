"""The `workflow_waits` operation, which reports what a task and its descendants wait for.

A task can wait for an answer, a budget, a limit, a message, a timer, a retry, its dependencies or a worker. A
*suspension* is the stored row that says why a durable task has paused. A task's `serial` is its row id.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from tessera.access.grants import Caller, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.limits import DELAY_SECONDS_MAX, SECOND_US
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.states import DEPENDENCIES, LEASED, READY
from tessera.core.timestamps import rfc3339
from tessera.monitoring.triage.models import ListWorkflowWaits, WorkflowWait, WorkflowWaits
from tessera.monitoring.triage.rows import WorkflowMember
from tessera.queue.lifecycle import handover
from tessera.queue.limits import budgets, shared_usage
from tessera.queue.models import Question
from tessera.queue.rows import TIMED_OUT, TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction


def workflow_waits(
    tx: Transaction, runtime: Runtime, caller: Caller, request: ListWorkflowWaits
) -> WorkflowWaits:
    """List what a task, its retries and their children wait for, in the queues that the caller can read.

    A wait for children is left out, because their own waits explain it.
    """
    task = tasks.readable_task(tx, caller, request.task_id)
    rows = tx.all(
        "unfinished_in_workflow",
        serial=Lineages(tx, [task.serial]).origin(task.serial),
        queues=tasks.queue_filter(tx, caller, None),
        after=tasks.readable_task(tx, caller, request.after).serial if request.after else 0,
        overdue=tx.now - shared_usage.CALL_US,
        limit=request.limit + 1,
    )
    members, last_serial = page_of(rows, request.limit, "serial")
    page = _Page(tx, caller, members)
    waits = [wait for member in members for wait in page.waits_of(member)]
    return WorkflowWaits(waits, last_serial and page.tasks[last_serial].task_id)


class _Page:
    """Some tasks of a workflow, with their suspensions and open questions."""

    def __init__(self, tx: Transaction, caller: Caller, members: Sequence[WorkflowMember]) -> None:
        self._tx = tx
        self._caller = caller
        self.tasks = tasks.numbered(tx, (each.serial for each in members))
        self._suspensions = suspensions.of_tasks(tx, self.tasks)
        self._budgets: dict[tuple[str | None, str | None], tuple[str | None, Question | None]] = {}
        self._questions: dict[str, list[Question]] = {}
        serials = json_text(sorted(self.tasks))
        numbers = tx.all("open_question_numbers_of_tasks", serials=serials, timed_out=TIMED_OUT, now=tx.now)
        for question in handover.questions(tx, [row.value for row in numbers]):
            self._questions.setdefault(question.task_id, []).append(question)

    def waits_of(self, member: WorkflowMember) -> list[WorkflowWait]:
        """Return a task's waits, starting with its questions."""
        task = self.tasks[member.serial]
        question_waits = [_question_wait(entry) for entry in self._questions.get(task.task_id, ())]
        return question_waits + [
            entry for entry in self._other_waits(task, member.resource) if entry not in question_waits
        ]

    def _other_waits(self, task: TaskRow, resource: str | None) -> Iterator[WorkflowWait]:
        wait = partial(WorkflowWait, task.task_id, task.kind)
        suspension = self._suspensions.get(task.serial)
        if task.state == LEASED:
            if resource:
                yield wait("limit", resource)
        elif task.state == READY and (task.due or 0) <= self._tx.now:
            yield wait("queue", tasks.queue_of(self._tx, task).name)
        elif task.wait_reason == DEPENDENCIES:
            yield wait("dependencies")
        elif suspension is None or not suspension.is_suspended:
            if task.due:
                is_retry = task.state == READY and task.attempts
                yield wait("retry" if is_retry else "timer", until=rfc3339(task.due))
        elif suspension.awaited == suspensions.FOR_BUDGET:
            label, question = self._budget_of(task)
            yield wait("budget", label, question=question)
        else:
            yield from (wait("message", name) for name in suspensions.mailboxes_of(suspension) if name)
            if limit := suspensions.limit_of(suspension):
                yield wait("limit", limit)
            elif task.due and task.due - task.updated_at < DELAY_SECONDS_MAX * SECOND_US:
                yield wait("timer", until=rfc3339(task.due))

    def _budget_of(self, task: TaskRow) -> tuple[str | None, Question | None]:
        """Return the label of a task's spent budget, and the question if the caller may read it."""
        key = task.budget, task.labels
        if key not in self._budgets:
            budget = budgets.awaiting_answer(self._tx, task)
            numbers = self._tx.all("question_numbered", question_id=budget.question_id) if budget else []
            questions = handover.questions(self._tx, [row.value for row in numbers])
            readable = (question for question in questions if sees_queue(self._caller, question.queue))
            self._budgets[key] = budget.name if budget else None, next(readable, None)
        return self._budgets[key]


def _question_wait(question: Question) -> WorkflowWait:
    reason = "budget" if question.purpose == "budget" else "question"
    return WorkflowWait(
        question.task_id, question.kind, reason, question.subject.get("label"), question=question
    )
