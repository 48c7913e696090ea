"""List and resume the tasks that are blocked by a failed dependency.

When a task's direct dependency fails, the task waits until the dependency is requeued or a person tells it to
run anyway. Tasks further downstream keep waiting for their own dependencies.

A blocked task waits on an open question, whose `subject["task"]` is the id of the failed dependency.
Answering that question resumes it. A *join* is a placeholder task that only waits for a group of others.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from tessera.changes.names import JOIN_KIND
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied
from tessera.core.grouping import group_by
from tessera.core.limits import SECOND_US
from tessera.core.needs import RECHECK, RUN
from tessera.core.runtime import Runtime
from tessera.landing.lifecycle import resolution
from tessera.landing.lifecycle.team_tasks import read_title, tasks_in
from tessera.library import Tessera
from tessera.queue.models import Question, QueueCounts
from tessera.repository import blockers

RESUME_INTERVAL_US: Final = SECOND_US
RESUME_IDLE_FACTOR: Final = 20  # the pause after a search, as a multiple of its duration
RESUME_PAUSE_US_MAX: Final = 10 * SECOND_US


@dataclass
class Blockage:
    """A failed task, and the tasks that cannot start because of it."""

    dependency: resolution.Dependency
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


def may_run_anyway(questions: Iterable[Question]) -> bool:
    """Return True if a person chose to run a task despite its failed dependency.

    That choice is the answer "run" to one of the task's `questions`.
    """
    return any(asked.purpose == "dependency" and asked.answer == RUN for asked in questions)


def describe(store: Tessera, failed: resolution.Dependency) -> str:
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
    failed_with_questions = [
        (failed, questions) for failed, questions in _parked(store, queues) if failed is not None
    ]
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
        blockage = blockages.setdefault(failed.retry_id or failed.task_id, Blockage(failed, questions[0]))
        reached = [question.task_id for question in questions if question.task_id in waiting]
        for task_id in reached:  # grows while it is traversed
            is_join = waiting[task_id].kind == JOIN_KIND
            (blockage.join_ids if is_join else blockage.task_ids).append(task_id)
            new = [dependent_id for dependent_id in dependents.get(task_id, ()) if dependent_id not in seen]
            seen.update(new)
            reached += new
    return list(blockages.values())


def resume(store: Tessera, queues: Sequence[str] | None = None) -> None:
    """Resume the blocked tasks whose failed dependency has since been requeued.

    Stop silently if the API key lacks permission.
    """
    with suppress(Forbidden, ScopeDenied):
        for failed, questions in _parked(store, queues):
            for question in questions if failed is None else ():
                with suppress(InvalidState, NotFound):  # another worker or a person was faster
                    store.answer(question.question_id, RECHECK)


class Monitor:
    """Finds and resumes tasks that are blocked by a failed dependency. Cheap enough to poll."""

    def __init__(self, store: Tessera, queues: Sequence[str] | None = None) -> None:
        self._store = store
        self._queues = queues
        self._found: list[Blockage] = []
        # The queues' task counts at the last search. While they are the same, it is not repeated.
        self._read_at: dict[str, QueueCounts] | None = None
        self._resumed_at: dict[str, QueueCounts] | None = None
        self._resume_after_us = 0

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

    def resume_if_due(self, runtime: Runtime) -> None:
        """Resume the tasks whose failed dependency has been requeued.

        Calls are throttled to one per second, or fewer if the store is slow.
        """
        started_us = runtime.elapsed_us()
        if started_us < self._resume_after_us:
            return
        self._resume_after_us = started_us + RESUME_INTERVAL_US
        counts = self._store.counts().queues
        if counts != self._resumed_at:
            resume(self._store, self._queues)
            self._resumed_at = counts
            pause_us = RESUME_IDLE_FACTOR * (runtime.elapsed_us() - started_us)
            self._resume_after_us += min(pause_us, RESUME_PAUSE_US_MAX)


def _parked(
    store: Tessera, queues: Sequence[str] | None
) -> Iterator[tuple[resolution.Dependency | None, list[Question]]]:
    """Group the blocked tasks' open questions by the failed dependency that they ask about.

    Yield `(dependency, questions)` pairs. `dependency` is None if it has since recovered, for example by
    being requeued.
    """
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
        dependency = resolution.resolve(store, task_id) or resolution.Dependency(
            task_id, resolution.State.FAILED, failure="failed"
        )
        yield dependency if dependency.state is resolution.State.FAILED else None, questions
