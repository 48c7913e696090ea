"""List the tasks that are blocked by a failed dependency.

When a task's direct dependency fails, the task waits until the dependency is retried or a person tells it to
run anyway. Tasks further downstream keep waiting for their own dependencies.

A blocked task waits on an open question, whose `subject["task"]` is the id of the failed dependency.
Answering that question resumes it. A *join* is a placeholder task that only waits for a group of others.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from tessera.changes.change import Ending, Phase
from tessera.changes.lookups import find_change
from tessera.changes.names import JOIN_KIND
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.grouping import group_by
from tessera.core.needs import RUN
from tessera.landing.lifecycle.team_tasks import read_title, tasks_in
from tessera.library import Tessera
from tessera.queue.models import Question, QueueCounts
from tessera.repository import blockers

_FAILURES: Final = {"dead": "failed", "cancelled": "was cancelled"}
_LANDING_FAILURES: Final = {"dead": "could not land", "cancelled": "had its landing cancelled"}


@dataclass(frozen=True)
class Failure:
    """A dependency that has ended without delivering its work."""

    task_id: str
    failure: str  # completes "which …"
    retry_id: str | None  # for `tessera retry`; None if the same work would fail again


@dataclass
class Blockage:
    """A failed task, and the tasks that cannot start because of it."""

    dependency: Failure
    question: Question  # the open question of the first blocked task
    task_ids: list[str] = field(default_factory=list)  # direct dependents first; without joins
    join_ids: list[str] = field(default_factory=list)

    @property
    def run_anyway(self) -> tuple[str, ...]:
        """The `tessera` arguments that start the first blocked task despite its failed dependency."""
        return "answer", self.question.question_id, f'"{RUN}"'

    @property
    def fix(self) -> tuple[str, ...]:
        """The arguments of the `tessera` command that clears this blockage, such as `("retry", id)`."""
        retry_id = self.dependency.retry_id
        return ("retry", retry_id) if retry_id else self.run_anyway


def failure_of(store: Tessera, task_id: str) -> Failure | None:
    """Describe how a dependency that blocks others has ended. Return None if it has since been retried."""
    found = find_change(store, task_id)
    if found is None:
        state = "dead"
        with suppress(Forbidden, NotFound, ScopeDenied):
            state = store.task(task_id, follow=True).state
        return Failure(task_id, _FAILURES[state], task_id) if state in _FAILURES else None
    change = found.change
    if change.ending is Ending.UNCHANGED:
        return Failure(change.change_id, "changed nothing", None)
    if change.ending is Ending.REJECTED:
        return Failure(change.change_id, "a person refused to land", None)
    failure = (_LANDING_FAILURES if change.phase is Phase.LANDING else _FAILURES).get(found.task.state)
    return Failure(change.change_id, failure, change.change_id) if failure else None


def describe(store: Tessera, failed: Failure) -> str:
    """Return a text such as 'needs "Add the model", which failed'."""
    return f'needs "{read_title(store, failed.task_id)}", which {failed.failure}'


def summarize(store: Tessera, blockage: Blockage) -> str:
    """Return one line that names the first blocked task, the number of others, and the failed task."""
    first, *others = blockage.task_ids or [blockage.question.task_id]
    also = f" and {len(others):,} more" if others else ""
    return f"{read_title(store, first)}{also}: {describe(store, blockage.dependency)}"


def read(store: Tessera, queues: Sequence[str] | None = None) -> list[Blockage]:
    """Return each failed dependency together with the tasks that it blocks.

    Without `queues`, all queues are searched. Each blocked task is listed once.
    """
    failed_with_questions = list(_parked(store, queues))
    if not failed_with_questions:
        return []
    names = queues or [name for name, counts in store.counts().queues.items() if counts.waiting]
    waiting = {task.task_id: task for queue in names for task in tasks_in(store, queue, "waiting")}
    dependents: dict[str, list[str]] = {}
    for task in waiting.values():
        for task_id in (*task.depends_on, *task.children):
            dependents.setdefault(task_id, []).append(task.task_id)
    seen = {question.task_id for _, questions in failed_with_questions for question in questions}
    blockages: dict[str, Blockage] = {}
    for failed, questions in failed_with_questions:
        blockage = blockages.setdefault(failed.task_id, Blockage(failed, questions[0]))
        reached = [question.task_id for question in questions if question.task_id in waiting]
        for task_id in reached:  # grows while it is traversed
            is_join = waiting[task_id].kind == JOIN_KIND
            (blockage.join_ids if is_join else blockage.task_ids).append(task_id)
            new = [dependent_id for dependent_id in dependents.get(task_id, ()) if dependent_id not in seen]
            seen.update(new)
            reached += new
    return list(blockages.values())


class Monitor:
    """Finds the tasks that are blocked by a failed dependency. Cheap enough to poll."""

    def __init__(self, store: Tessera, queues: Sequence[str] | None = None) -> None:
        self._store = store
        self._queues = queues
        self._found: list[Blockage] = []
        # The queues' task counts at the last search. While they are the same, it is not repeated.
        self._read_at: dict[str, QueueCounts] | None = None

    def read(self) -> list[Blockage]:
        """Return each failed dependency together with the tasks that it blocks."""
        counts = self._store.counts().queues
        if counts != self._read_at:
            self._found = read(self._store, self._queues)
            self._read_at = counts
        return self._found

    def blocks_everything(self, queues: Sequence[str]) -> bool:
        """Return True if the queues have unfinished tasks, and failed dependencies block all of them."""
        counts_by_queue = self._store.counts().queues
        counts = [counts_by_queue[queue] for queue in queues if queue in counts_by_queue]
        if any(each.ready or each.leased for each in counts):
            return False
        blocked = sum(len(each.task_ids) + len(each.join_ids) for each in self.read())
        return blocked > 0 and blocked == sum(each.waiting for each in counts)


def _parked(store: Tessera, queues: Sequence[str] | None) -> Iterator[tuple[Failure, list[Question]]]:
    """Group the blocked tasks' open questions by the failed dependency that they ask about."""
    open_questions = (
        question for queue in queues or (None,) for question in blockers.all_open_questions(store, queue)
    )
    dependency_questions = (
        question
        for question in open_questions
        if question.purpose == "dependency" and "task" in question.subject and not question.timed_out
    )
    by_dependency = group_by(dependency_questions, lambda question: question.subject["task"])
    for task_id, questions in by_dependency.items():
        yield failure_of(store, task_id) or Failure(task_id, "had failed", None), questions
