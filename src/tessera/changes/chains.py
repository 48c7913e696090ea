"""Follow a change through its rounds, and decide whether and how it has ended.

A *change* is a task that the user gave to a coding agent, with its follow-up tasks. A `Chain` holds them all.
Each *round* has an agent's task, and then a *landing*: a task that merges or accepts its work, or sends it
back for another round. Either can be requeued, and a task with its requeues is a *lineage*.

The newest round decides the status, except that a round which changes nothing leaves landed work landed.
`state.py` adds what unfinished work waits for.

Why: docs/decisions/coding-agents.md#one-state-machine-follows-a-task
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from typing import Final, Generic, Protocol, TypeVar

from tessera.changes.names import JOIN_KIND, derived_id, next_round_id, round_of
from tessera.changes.stored import Accepted, Landed, Outcome, Refused, SentBack
from tessera.core.names import CALL_KIND
from tessera.core.redaction import redact


class Status(StrEnum):
    """The overall status of a task that the user added. The values appear in a team's run summary."""

    LANDED = "landed"
    MISSING = "not in the target"  # it landed, but git no longer shows it there
    UNKNOWN = "of unknown outcome"  # after retention, or if its commit has not been fetched
    UNCHANGED = "finished without changes"
    RETURNED = "returned to a workflow"  # which has not asked to land it, or not yet to repair it
    FAILED = "failed"  # including work that could not land
    BLOCKED = "blocked"
    WAITING = "waiting"  # for an answer, another task or a pull request
    TO_DO = "to do"
    REJECTED = "rejected"  # a person has decided that it must not land
    CANCELLED = "cancelled"
    DISMISSED = "dismissed"
    REPLACED = "replaced"  # by a later task of the same issue; the summary omits it


UNFINISHED: Final = (Status.BLOCKED, Status.WAITING, Status.TO_DO)
STOPPED: Final = (Status.FAILED, Status.REJECTED, Status.CANCELLED, Status.DISMISSED)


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


M = TypeVar("M", bound=Member)
M_co = TypeVar("M_co", bound=Member, covariant=True)


class Records(Protocol[M_co]):
    """The stored facts from which a chain is built."""

    def lineage(self, task_id: str) -> Sequence[M_co]:
        """Return a task and its requeues, oldest first, or nothing if the task cannot be read."""

    def outcome(self, landing_id: str) -> Outcome | None:
        """Return the output of a landing that is done, or None if it is no longer stored."""

    def was_removed(self, task_id: str) -> bool:
        """Return True if a task is known to have been removed by retention."""

    def is_dismissed(self, task_id: str) -> bool:
        """Return True if a person has decided not to retry a dead task."""


@dataclass(frozen=True)
class LandedRound(Generic[M]):
    """A round that has added a commit."""

    task: M
    landing: M
    outcome: Landed


@dataclass(frozen=True)
class Chain(Generic[M]):
    """A task that the user added, together with its follow-up tasks."""

    tasks: list[M]  # the original, its requeues and its rework tasks
    landings: list[M]
    landing: M | None  # of the newest round
    outcome: Outcome | None  # of that landing
    landed_rounds: list[LandedRound[M]]  # oldest first; each follow-up can add one
    is_dismissed: bool
    has_expired: bool  # retention has removed the record of how it ended

    @property
    def last(self) -> M:
        """The task or landing that decides the status."""
        return self.landing or self.tasks[-1]

    @cached_property
    def status(self) -> Status:
        """The status of the work as a whole. `state.state_of` refines that of an unfinished change."""
        match self.last.state, self.outcome:
            case "cancelled", _:
                return Status.CANCELLED
            case "dead", _:
                return Status.DISMISSED if self.is_dismissed else Status.FAILED
            case "waiting", _:
                return Status.WAITING
            case "done", Refused():
                return Status.REJECTED
            case "done", None | SentBack() if self.tasks[-1].kind == CALL_KIND and not self.has_expired:
                return Status.RETURNED
            case "done", outcome if self.has_expired or not isinstance(outcome, SentBack):
                has_commit = self.landing is not None and not isinstance(outcome, Accepted)
                return Status.LANDED if has_commit or self.landed_rounds else Status.UNCHANGED
        return Status.TO_DO  # also if the next round was enqueued just after the tasks were read

    @property
    def has_ended(self) -> bool:
        """True if nothing more happens, unless a person retries or continues the work."""
        return self.status not in UNFINISHED

    @property
    def is_still_landed(self) -> bool:
        """True if a person has stopped a follow-up of landed work. `status` is that of the follow-up."""
        return bool(self.landed_rounds) and self.status in STOPPED and self.status is not Status.FAILED

    @property
    def landed_round(self) -> LandedRound[M] | None:
        """The round of the newest commit if the status is `LANDED`, unless retention has removed that."""
        is_known = self.status is Status.LANDED and not self.has_expired
        return self.landed_rounds[-1] if self.landed_rounds and (is_known or self.has_new_commit) else None

    @property
    def landed(self) -> Landed | None:
        """The outcome of `landed_round`."""
        return self.landed_round.outcome if self.landed_round else None

    @property
    def shown_round(self) -> LandedRound[M] | None:
        """The round whose commit people are shown: `landed_round`, or the one before a stopped follow-up."""
        return self.landed_rounds[-1] if self.is_still_landed else self.landed_round

    @property
    def shown_landed(self) -> Landed | None:
        """The outcome of `shown_round`."""
        return self.shown_round.outcome if self.shown_round else None

    @property
    def has_new_commit(self) -> bool:
        """True if the newest round has itself landed."""
        return isinstance(self.outcome, Landed)

    @property
    def is_only_answer(self) -> bool:
        """True if the task has ended with nothing to land, and no person had to accept that."""
        return self.status is Status.UNCHANGED and self.outcome in (None, Accepted(None))

    @property
    def reason(self) -> str:
        """Why the work failed or was rejected, or an empty string."""
        if isinstance(self.outcome, Refused):
            return self.outcome.why
        return redact(self.last.last_error or "") if self.last.state == "dead" else ""


def follow(records: Records[M], task_id: str) -> Chain[M] | None:
    """Follow an agent's task to its newest round. Return None if the task cannot be read.

    A round is enqueued before the previous one ends. Reading in order therefore misses no round, even if
    `records` reads from a store that is changing.
    """
    lineage = records.lineage(task_id)
    if not lineage:
        return None
    tasks: list[M] = []
    landings: list[M] = []
    landed_rounds: list[LandedRound[M]] = []
    while lineage and lineage[-1] not in tasks:
        tasks += lineage
        landing_id = derived_id("land", lineage[-1].task_id)
        is_done = lineage[-1].state == "done"
        landing_lineage = records.lineage(landing_id) if is_done else ()
        landings += landing_lineage
        landing = landing_lineage[-1] if landing_lineage else None
        outcome = None
        has_expired = is_done and records.was_removed(landing_id)
        if landing_lineage and landing_lineage[-1].state == "done":
            outcome = records.outcome(landing_lineage[-1].task_id)
            has_expired = outcome is None
            if isinstance(outcome, Landed):
                landed_rounds.append(LandedRound(lineage[-1], landing_lineage[-1], outcome))
        # The next round's id derives from the last requeue of the first round, but from the original task of
        # a later round (one whose number is not 0).
        namesake = lineage[0] if round_of(lineage[0].task_id)[0] else lineage[-1]
        next_id = outcome.sent_back_as if isinstance(outcome, SentBack) else next_round_id(namesake.task_id)
        while not (lineage := records.lineage(next_id)) and records.was_removed(next_id):
            next_id = next_round_id(next_id)
            has_expired = True
    is_dismissed = records.is_dismissed((landing or tasks[-1]).task_id)
    return Chain(tasks, landings, landing, outcome, landed_rounds, is_dismissed, has_expired)


class Snapshot(Generic[M]):
    """The `Records` of many tasks, which were loaded together."""

    def __init__(
        self,
        members: Sequence[tuple[M, str | None]],
        outcomes: Mapping[str, Outcome | None],
        unresolved: Container[str],
    ) -> None:
        """Index the loaded tasks.

        Args:
            members: Each task and landing with the id of its latest requeue, oldest first.
            outcomes: The outputs of the landings, by id.
            unresolved: The ids of the dead tasks that have not been dismissed.
        """
        self._outcomes = outcomes
        self._unresolved = unresolved
        self._members = [task for task, _ in members]
        self._lineages: dict[str, list[M]] = {}
        for task, latest in members:
            lineage = self._lineages.setdefault(latest or task.task_id, [])  # shared by all its members
            self._lineages[task.task_id] = lineage
            lineage.append(task)
        # The number of the highest round, by the id of the first round.
        self._rounds = {first: number for number, first in sorted(map(round_of, self._lineages))}

    def lineage(self, task_id: str) -> Sequence[M]:
        return self._lineages.get(task_id, ())

    def outcome(self, landing_id: str) -> Outcome | None:
        return self._outcomes.get(landing_id)

    def was_removed(self, task_id: str) -> bool:
        number, first = round_of(task_id)
        return task_id not in self._lineages and number < self._rounds.get(first, 0)

    def is_dismissed(self, task_id: str) -> bool:
        return task_id not in self._unresolved

    def chains(self, queues: Container[str], replaced: Container[str]) -> list[Chain[M]]:
        """Return a chain for each of the user's tasks in `queues`, oldest first.

        `replaced` has the ids of the tasks to omit, because an edit of their plan has superseded them.
        """
        chains = []
        counted = set[str]()
        for task in self._members:  # a task precedes those that continue it
            is_users = task.queue in queues and task.kind != JOIN_KIND and task.task_id not in replaced
            if is_users and task.task_id not in counted and (chain := follow(self, task.task_id)):
                chains.append(chain)
                counted.update(member.task_id for member in chain.tasks)
        return chains
