"""Decide whether a claimed task may start, given how its dependencies have ended.

The store hands a task out once they have ended, which for a change means that its work is delivered. If one
has failed or changed nothing, the task is *parked*: it waits for an answer, or until that one is retried.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from tessera.changes.assignments import Assignment, Delivery
from tessera.changes.change import Ending, Phase
from tessera.changes.models import StoredChange
from tessera.core.errors import Forbidden, ScopeDenied
from tessera.core.needs import ANSWER_SCHEMA, RUN
from tessera.core.purposes import FOR_SENDER
from tessera.core.task_addresses import sender_of
from tessera.landing.dependencies import blocked, needed_tasks
from tessera.landing.dependencies.needed_tasks import Needed
from tessera.landing.lifecycle import agent_checkpoint, delivery
from tessera.landing.lifecycle.held_change import held
from tessera.landing.lifecycle.team_tasks import leased_title, read_title
from tessera.queue.models import Question
from tessera.repository.worker_spec import WorkerSpec
from tessera.worker import Context, Park, Release

_MUST_CHANGE_FILES: Final = (Delivery.MERGE, Delivery.FILES)


@dataclass
class DependencyCheck:
    """Keeps one worker's agents from starting without the work that they need. All methods block."""

    spec: WorkerSpec
    say: Callable[[str], object]
    _reported: set[str] = field(default_factory=set)  # the ids of failed tasks

    def obstacle(self, context: Context) -> Park | Release | None:
        """Return the outcome of a change that must not start, or None if its agent may."""
        found = held(context)
        if not context.lease.dependencies or _has_progressed(context, found):
            return None
        dependencies = needed_tasks.read(context.store, context.lease.dependencies)
        return self._obstacle(context, dependencies, found.change.assignment)

    def join(self, context: Context) -> Park | Release | dict[str, Any]:
        """Finish a task that only groups dependencies. Its output passes on those that have commits."""
        dependencies = needed_tasks.read(context.store, context.lease.dependencies)
        members = [each.task_id for each in dependencies if each.work]
        return self._obstacle(context, dependencies, Assignment()) or {needed_tasks.MEMBERS: members}

    def _obstacle(
        self, context: Context, dependencies: list[Needed], assignment: Assignment
    ) -> Park | Release | None:
        if assignment.runs_after_failures:
            return None
        failed = next(filter(_has_failed, dependencies), None)
        if failed and not _waivers(context, "dependency"):
            return self._block(context, failed)
        if not self.spec.lands or assignment.keeps_branch:
            return None
        for dependency in dependencies:
            if self._lacks_acceptance(context, dependency):
                text = delivery.describe(read_title(context.store, dependency.task_id), dependency.output)
                question = f'Answer "{RUN}" to start this task, although {text}'
                return Park(question, None, {"enum": [RUN]}, "empty_dependency", {"task": dependency.task_id})
        return None

    def _lacks_acceptance(self, context: Context, dependency: Needed) -> bool:
        """Return True if `dependency` was to change files, has changed none, and that was not accepted."""
        if dependency.is_accepted or dependency.landed or not delivery.is_empty(dependency.output):
            return False
        if any(
            each.subject == {"task": dependency.task_id} for each in _waivers(context, "empty_dependency")
        ):
            return False
        if dependency.stored is None:  # it may be a plain command's
            return self.spec.landing.gates
        if dependency.stored.change.assignment.delivery not in _MUST_CHANGE_FILES:
            return False
        found = context.store.code_change(dependency.task_id)
        last = agent_checkpoint.read(found.rounds[-1].agent) if found.rounds else None
        exit_decides = last is not None and last.exit_decides
        return not delivery.is_exempt(context.store, found.task, found.change, exit_decides=exit_decides)

    def _block(self, context: Context, dependency: Needed) -> Park | Release:
        """Handle a failed dependency: ask a person, or cancel a subtask that its parent can deal with."""
        store = context.store
        lease = context.lease
        failed = blocked.failure_of(store, dependency.task_id)
        subject = {"task": dependency.task_id}
        if failed is None:  # the store withdraws this question, and makes the task wait for the retry
            return Park(
                "This task needs one that is being retried.", None, ANSWER_SCHEMA, "dependency", subject
            )
        cause = blocked.describe(store, failed)
        was_landing = dependency.stored is not None and dependency.stored.change.phase is Phase.LANDING
        if lease.parent_id is not None and not was_landing:
            with suppress(Forbidden, ScopeDenied):  # the parent's agent deals with failed subtasks
                store.cancel(lease.task_id, f"It {cause}.")
                return Release()
        has_sender = sender_of(store.task(lease.task_id).labels) is not None
        command = f"retry {failed.retry_id}" if failed.retry_id else f"retry {failed.task_id} -m COMMENT"
        fix = f" Its id is {failed.task_id}." if has_sender else f" To continue: tessera {command}"
        if dependency.task_id not in self._reported:
            self._reported.add(dependency.task_id)
            self.say(f"blocked: {leased_title(context)}: {cause}. No task that needs it will start.{fix}")
        question = f'This task {cause}. Answer "{RUN}" to start it without that work.{fix}'
        return Park(question, None, ANSWER_SCHEMA, "dependency", subject | (FOR_SENDER if has_sender else {}))


def _has_progressed(context: Context, found: StoredChange) -> bool:
    """Return True if the task's agent has already split it, or has finished in any round."""
    if context.lease.children or any(each.output is not None for each in found.rounds):
        return True
    saved = agent_checkpoint.read(context.handover.checkpoint)
    return bool(saved and saved.failures == context.lease.failures and saved.has_result)


def _has_failed(dependency: Needed) -> bool:
    """Return True for a failed task, or an empty change that no person was asked to accept."""
    if dependency.state != "done":
        return True
    stored = dependency.stored
    if stored is None or stored.change.ending is not Ending.UNCHANGED:
        return False
    has_sender = sender_of(stored.task.labels) is not None
    return has_sender and stored.change.assignment.delivery in _MUST_CHANGE_FILES


def _waivers(context: Context, purpose: str) -> list[Question]:
    """Return the task's questions of any round that were answered with "run"."""
    questions = context.store.handover(context.lease.task_id).questions
    return [each for each in questions if (each.purpose, each.answer) == (purpose, RUN)]
