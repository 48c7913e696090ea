"""Group stored tasks into chains, one for each task that the user added.

A chain holds the original task and the follow-up tasks that retry it, merge its branch or make requested
changes. The most recent task decides the chain's status.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Generic, Protocol, TypeVar

from tessera.transcripts.related_tasks import derived_id
from tessera.user_tasks.names import JOIN_KIND
from tessera.user_tasks.stored import Outcome


class Status(StrEnum):
    """The overall status of a task that the user added. The values appear in a swarm's run summary."""

    LANDED = "landed"
    UNCHANGED = "finished without changes"
    FAILED = "failed"  # including work that could not land
    BLOCKED = "blocked"
    WAITING = "waiting"  # for an answer, another task or a pull request
    TO_DO = "to do"
    CANCELLED = "cancelled"
    DISMISSED = "dismissed"
    REPLACED = "replaced"  # by a later task of the same issue; the summary omits it


class Member(Protocol):
    """A task in a chain: either a user's task or one of its follow-ups, such as its merge task."""

    @property
    def task_id(self) -> str:
        """The task's id."""

    @property
    def queue(self) -> str:
        """The name of the task's queue."""

    @property
    def kind(self) -> str:
        """The task's kind. Merge tasks have the kind "land"."""

    @property
    def state(self) -> str:
        """The task's state, such as "ready" or "done"."""

    @property
    def last_error(self) -> str | None:
        """The error of the task's last failed attempt."""

    @property
    def requeued_as(self) -> str | None:
        """The id of the task that replaced this task after a requeue, or None."""


M = TypeVar("M", bound=Member)


@dataclass
class Chain(Generic[M]):
    """A task that the user added, together with its follow-up tasks.

    Attributes:
        tasks: The original task, its retries, and the tasks that make requested changes.
        landings: The tasks that merge the resulting branch.
        status: The status of the work as a whole. It is never `BLOCKED` here; callers determine that.
    """

    tasks: list[M]  # the original, its requeues and its send-backs
    landings: list[M]
    last: M  # the task or landing that decides the status
    status: Status = Status.TO_DO
    reason: str = ""  # why it failed


@dataclass(frozen=True)
class Snapshot(Generic[M]):
    """A swarm's tasks at one moment, used to compute the status of each task that the user added.

    Attributes:
        members: The agents' tasks and the merge tasks, by id. Each queue's tasks are in order of creation.
        outcomes: The outputs of merge tasks, by id. A merge task that is done but not listed has succeeded.
        unresolved: The ids of the failed tasks that still need the user's attention.
        replaced: The ids of the tasks that were superseded because the user edited the plan file.
    """

    members: Mapping[str, M]
    outcomes: Mapping[str, Outcome]
    unresolved: Container[str]
    replaced: Container[str]

    def chains(self, queues: Container[str]) -> list[Chain[M]]:
        """Return a `Chain` (a task and its follow-ups) for each user-added task in `queues`, oldest first."""
        found: dict[str, Chain[M]] = {}  # by the deciding task
        counted: set[str] = set()
        for task in self.members.values():  # a task precedes those that continue it
            is_own = task.queue in queues and task.kind != JOIN_KIND
            if is_own and task.task_id not in counted and task.task_id not in self.replaced:
                chain = Chain([], [], task)
                chain.status, chain.reason = self._follow(chain, task)
                if chain.last.task_id in found:  # `requeued_as` skips the earlier of several requeues
                    found[chain.last.task_id].tasks.append(task)
                else:
                    found[chain.last.task_id] = chain
                counted.update(each.task_id for each in chain.tasks)
        return list(found.values())

    def _follow(self, chain: Chain[M], task: M) -> tuple[Status, str]:
        """Add `task` to `chain`, along with the follow-up tasks that retry it, or merge or fix its branch.

        Return the chain's status and, if it failed, the reason.
        """
        task = chain.last = self._latest(task, chain.tasks)
        if task.state != "done":
            return self._unfinished(task, if_cancelled=Status.CANCELLED)
        landing = self.members.get(derived_id("land", task.task_id))
        if landing is None:
            return Status.UNCHANGED, ""
        landing = chain.last = self._latest(landing, chain.landings)
        if landing.state != "done":
            return self._unfinished(landing, if_cancelled=Status.FAILED)
        outcome = self.outcomes.get(landing.task_id)
        if outcome is None or outcome.why is None:
            return Status.LANDED, ""
        if outcome.sent_back_as is None:
            return Status.FAILED, outcome.why
        again = self.members.get(outcome.sent_back_as)  # missing if another machine has only just enqueued it
        return (Status.TO_DO, "") if again is None or again in chain.tasks else self._follow(chain, again)

    def _latest(self, task: M, passed: list[M]) -> M:
        """Return the newest task that replaced `task` through requeuing, or else `task` itself.

        Each task visited on the way is appended to `passed`.
        """
        passed.append(task)
        while task.requeued_as is not None and task.requeued_as in self.members:
            task = self.members[task.requeued_as]
            passed.append(task)
        return task

    def _unfinished(self, task: M, if_cancelled: Status) -> tuple[Status, str]:
        if task.state == "cancelled":
            return if_cancelled, "its landing was cancelled"
        if task.state == "dead":
            status = Status.FAILED if task.task_id in self.unresolved else Status.DISMISSED
            return status, task.last_error or ""
        return Status.WAITING if task.state == "waiting" else Status.TO_DO, ""
