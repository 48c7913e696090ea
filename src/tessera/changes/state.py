"""What people are shown of a change. The commands and the web UI only format what `state_of` returns.

The stored `Change` says who has it and how it has ended. `Facts` about its task add what it waits for, and
whether it needs the user. `lookups.py` collects those facts through a store's API, and `loading.py` in one
transaction. Whether landed work is still in its branch is a question for `git_history/landed.py`.

Why: docs/decisions/coding-agents.md#a-change-is-one-task
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from tessera.changes.change import Change, Ending, Phase
from tessera.changes.problems import Kind, kind_of
from tessera.changes.stored import Awaited, Checkpoint
from tessera.queue.models import Question

_NO_CHECKPOINT: Final = Checkpoint()


class Status(StrEnum):
    """The overall status of a change. The values appear in a team's run summary."""

    LANDED = "landed"
    MISSING = "not in the target"  # it landed, but git no longer shows it there
    UNKNOWN = "of unknown outcome"  # its commit has not been fetched
    UNCHANGED = "finished without changes"
    KEPT = "left on its branch"
    FAILED = "failed"  # including work that could not land
    BLOCKED = "blocked"
    WAITING = "waiting"  # for an answer, another task or a pull request
    TO_DO = "to do"
    REJECTED = "rejected"  # a person has decided that it must not land
    CANCELLED = "cancelled"
    DISMISSED = "dismissed"
    REPLACED = "replaced"  # by a later task of the same issue or plan; the summary omits it


class Stage(StrEnum):
    """Where a change is on its way. These are the columns of the team board, and the states in a job."""

    QUEUED = "queued"  # for an agent, or for the merge worker
    BLOCKED = "blocked"
    WORKING = "working"
    NEEDS_YOU = "needs-you"
    IN_REVIEW = "in-review"  # by an agent; a review by the user is `NEEDS_YOU`
    CHECKING = "checking"
    LANDED = "landed"
    UNCHANGED = "unchanged"
    RETURNED = "returned"  # with its work on a branch
    FAILED = "failed"
    REJECTED = "rejected"
    CANCELLED = "cancelled"


class Need(StrEnum):
    """What a change needs from the user, most pressing first. `tessera status` lists each of these."""

    ANSWER = "answer"
    REVIEW = "review"  # of its commit or its pull request
    UNBLOCK = "unblock"  # a problem or a failed dependency holds it up
    INSPECT = "inspect"  # its agent is idle, but may still continue by itself
    RETRY = "retry"  # it has failed, and was not dismissed


UNFINISHED: Final = (Status.BLOCKED, Status.WAITING, Status.TO_DO)
FINISHED: Final = (Status.LANDED, Status.UNCHANGED, Status.KEPT)
_STATUS_OF: Final = {
    Ending.LANDED: Status.LANDED,
    Ending.UNCHANGED: Status.UNCHANGED,
    Ending.KEPT: Status.KEPT,
    Ending.REJECTED: Status.REJECTED,
    Ending.DROPPED: Status.CANCELLED,
    Ending.WITHDRAWN: Status.CANCELLED,
    Ending.REPLACED: Status.REPLACED,
    Ending.CLOSED_IN_PLAN: Status.REPLACED,
}
_STATUS_WITHOUT_ENDING: Final = {
    "done": Status.UNCHANGED,
    "dead": Status.FAILED,
    "cancelled": Status.CANCELLED,
}
_FINAL_STAGE_OF: Final = {
    Status.LANDED: Stage.LANDED,
    Status.UNCHANGED: Stage.UNCHANGED,
    Status.KEPT: Stage.RETURNED,
    Status.FAILED: Stage.FAILED,
    Status.REJECTED: Stage.REJECTED,
    Status.CANCELLED: Stage.CANCELLED,
    Status.DISMISSED: Stage.CANCELLED,
    Status.REPLACED: Stage.CANCELLED,
}
FINAL_STAGES: Final = frozenset(_FINAL_STAGE_OF.values())


@dataclass(frozen=True)
class Facts:
    """What the store shows about the task of a change.

    Attributes:
        task_state: Its state, such as "ready".
        questions: Its open questions, oldest first. They include the reports of problems.
        wait_reason: What it waits for if its state is `waiting`, such as "input".
        checkpoint: The progress of its review or pull request, if it is landing.
        is_dismissed: It has failed, and a person has decided not to retry it.
    """

    task_state: str
    questions: Sequence[Question] = ()
    wait_reason: str | None = None
    checkpoint: Checkpoint = _NO_CHECKPOINT
    is_dismissed: bool = False

    @property
    def problem(self) -> Question | None:
        """The newest report of something that the user must fix, such as a failed dependency or setup."""
        reports = (each for each in reversed(self.questions) if need_of(each) is Need.UNBLOCK)
        return next(reports, None)

    @property
    def awaits_approval(self) -> bool:
        """True if a person has to review or merge its pull request."""
        return self.checkpoint.pull_request_waits_for in (Awaited.REVIEW, Awaited.MERGE)


@dataclass(frozen=True)
class State:
    """What is shown of a change.

    Attributes:
        stage: Where it is, as the board and a job's tree show it.
        status: The word that reports use.
        question: The open question to show.
        need: What the user should do about it, if anything.
    """

    stage: Stage
    status: Status
    question: Question | None = None
    need: Need | None = None

    @property
    def needs_user(self) -> bool:
        """True if it is unfinished, and cannot finish without a person."""
        return self.need in (Need.ANSWER, Need.REVIEW, Need.UNBLOCK)


def state_of(change: Change, facts: Facts) -> State:
    """Return what is shown of a change."""
    if status := final_status(change, facts.task_state, is_dismissed=facts.is_dismissed):
        return State(_FINAL_STAGE_OF[status], status, need=Need.RETRY if status is Status.FAILED else None)
    question = min(facts.questions, key=_rank, default=None)
    stage = _stage_of_question(question) if question else _stage_without_question(change, facts)
    return State(stage, _unfinished_status(facts), question, _need(stage, question, facts))


def final_status(change: Change, task_state: str, *, is_dismissed: bool = False) -> Status | None:
    """Return the status of a change that has ended, or else None."""
    if change.ending is not None:
        return _STATUS_OF[change.ending]
    return Status.DISMISSED if is_dismissed else _STATUS_WITHOUT_ENDING.get(task_state)


def need_of(question: Question) -> Need:
    """Return what an open question needs from the user, whether or not its task is a change."""
    if kind := kind_of(question):
        return Need.INSPECT if kind is Kind.IDLE else Need.UNBLOCK
    return Need.REVIEW if question.purpose == "review" else Need.ANSWER


def tally(counts: Mapping[Status, int]) -> str:
    """Format numbers of changes, such as "3 landed, 1 failed". Replaced ones are left out."""
    shown = (status for status in Status if counts.get(status) and status is not Status.REPLACED)
    return ", ".join(f"{counts[status]:,} {status}" for status in shown) or "no tasks"


def _rank(question: Question) -> int:
    """Put real questions first, then the report of an idle agent, and then other problems."""
    return {None: 0, Kind.IDLE: 1}.get(kind_of(question), 2)


def _need(stage: Stage, question: Question | None, facts: Facts) -> Need | None:
    """Return what an unfinished change needs from the user."""
    if question and need_of(question) is not Need.INSPECT:
        return need_of(question)
    if facts.problem:
        return Need.UNBLOCK
    if facts.awaits_approval:
        return Need.REVIEW
    if question:
        return Need.INSPECT
    return Need.ANSWER if stage is Stage.NEEDS_YOU else None  # an early release stored no question


def _stage_of_question(question: Question) -> Stage:
    return Stage.BLOCKED if need_of(question) is Need.UNBLOCK else Stage.NEEDS_YOU


def _stage_without_question(change: Change, facts: Facts) -> Stage:
    if facts.wait_reason == "input" or facts.awaits_approval:
        return Stage.NEEDS_YOU
    if change.phase is Phase.LANDING:
        return _stage_of_landing(facts)
    if facts.task_state == "waiting":
        return Stage.BLOCKED
    return Stage.WORKING if facts.task_state == "leased" else Stage.QUEUED


def _stage_of_landing(facts: Facts) -> Stage:
    saved = facts.checkpoint
    if facts.task_state == "leased":
        return Stage.IN_REVIEW if saved.is_in_review else Stage.CHECKING
    if saved.lands_after or saved.pull_request_waits_for:
        return Stage.CHECKING
    return Stage.IN_REVIEW if saved.is_in_review else Stage.QUEUED


def _unfinished_status(facts: Facts) -> Status:
    if facts.problem:
        return Status.BLOCKED
    awaits_forge = facts.checkpoint.pull_request_waits_for not in (None, Awaited.AGENT)
    if facts.task_state == "waiting" or (facts.task_state == "ready" and awaits_forge):
        return Status.WAITING
    return Status.TO_DO
