"""The state of a change. The lead's tools, the commands and the web UI only format what `state_of` returns.

A *change* is a task for a coding agent, with its follow-up tasks: further *rounds* of work, and *landings*,
which check and merge its branch. The *lead* is the agent that the user talks to.

The change's `Chain` of tasks decides whether and how it has ended. `Facts` about its newest task decide what
an unfinished change waits for, and whether it needs the user. `lookups.py` collects those facts through a
store's API, and `loading.py` in one transaction. `git_history/landed.py` checks merged work against git.

Why: docs/decisions/coding-agents.md#one-state-machine-follows-a-task
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from tessera.changes.chains import STOPPED, Chain, Status
from tessera.changes.problems import Kind, kind_of
from tessera.changes.stored import Awaited, Checkpoint
from tessera.queue.models import Question

_NO_CHECKPOINT: Final = Checkpoint()
_NOT_BLOCKING: Final = (None, Kind.DEPENDENCY, Kind.IDLE)


class Stage(StrEnum):
    """Where a change is on its way. These are the columns of the team board, and the states in a job."""

    QUEUED = "queued"
    BLOCKED = "blocked"
    WORKING = "working"
    NEEDS_YOU = "needs-you"
    IN_REVIEW = "in-review"  # by an agent; a review by the user is `NEEDS_YOU`
    CHECKING = "checking"
    LANDED = "landed"
    UNCHANGED = "unchanged"
    RETURNED = "returned"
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


_FINAL_STAGE_OF: Final = {
    Status.LANDED: Stage.LANDED,
    Status.UNCHANGED: Stage.UNCHANGED,
    Status.RETURNED: Stage.RETURNED,
    Status.FAILED: Stage.FAILED,
    Status.REJECTED: Stage.REJECTED,
    Status.CANCELLED: Stage.CANCELLED,
    Status.DISMISSED: Stage.CANCELLED,
}
FINAL_STAGES: Final = frozenset(_FINAL_STAGE_OF.values())
_COUNTED_AS: Final = {
    Stage.QUEUED: "ready",
    Stage.LANDED: "done",
    Stage.UNCHANGED: "done",
    Stage.RETURNED: "done",
    Stage.FAILED: "dead",
    Stage.REJECTED: "cancelled",
    Stage.CANCELLED: "cancelled",
}


@dataclass(frozen=True)
class Facts:
    """What the store shows about the newest round or landing of a change.

    Attributes:
        questions: Its open questions, oldest first. They include the reports of problems.
        wait_reason: What it waits for if its state is `waiting`, such as "input".
        checkpoint: The progress of its review or pull request, if it is a landing.
        awaits_dependency: It needs another change, which has not landed yet.
        has_failed_dependency: It needs a task that has failed, directly or through others.
        is_withdrawn: Its issue was closed, or has lost its label.
        is_replaced: That issue has a newer task.
    """

    questions: Sequence[Question] = ()
    wait_reason: str | None = None
    checkpoint: Checkpoint = _NO_CHECKPOINT
    awaits_dependency: bool = False
    has_failed_dependency: bool = False
    is_withdrawn: bool = False
    is_replaced: bool = False

    @property
    def problem(self) -> Question | None:
        """The newest report of something that the user must fix, such as a failing setup command."""
        reports = (
            question for question in reversed(self.questions) if kind_of(question) not in _NOT_BLOCKING
        )
        return next(reports, None)

    @property
    def awaits_approval(self) -> bool:
        """True if a person has to review or merge its pull request."""
        return self.checkpoint.pull_request_waits_for in (Awaited.REVIEW, Awaited.MERGE)


@dataclass(frozen=True)
class State:
    """The state of a change.

    Attributes:
        stage: Where it is, as the board and a job's tree show it.
        status: How its newest round stands. Code that acts, as by deleting branches, goes by this.
        counted_as: The nearest state of a plain task, such as "ready", for totals that include both.
        question: The open question to show.
        need: What the user should do about it, if anything.
    """

    stage: Stage
    status: Status
    counted_as: str
    question: Question | None = None
    need: Need | None = None

    @property
    def shown_status(self) -> Status:
        """The word that reports use. Landed work stays landed if a person stops its follow-up."""
        return Status.LANDED if self.stage is Stage.LANDED and self.status in STOPPED else self.status

    @property
    def needs_user(self) -> bool:
        """True if it is unfinished, and cannot finish without a person."""
        return self.need in (Need.ANSWER, Need.REVIEW, Need.UNBLOCK)


def state_of(chain: Chain[Any], facts: Facts) -> State:
    """Return the state of a change."""
    if chain.is_still_landed:
        return State(Stage.LANDED, _stopped_status(chain, facts), "done")
    if facts.is_withdrawn and chain.status in STOPPED:
        return State(Stage.CANCELLED, _stopped_status(chain, facts), "cancelled")
    if stage := _FINAL_STAGE_OF.get(chain.status):
        need = Need.RETRY if stage is Stage.FAILED else None
        return State(stage, chain.status, _COUNTED_AS[stage], need=need)

    question = min(facts.questions, key=_rank, default=None)
    stage = _stage_of_question(question) if question else _stage_without_question(chain, facts)
    status = _unfinished_status(chain, facts)
    counted_as = "leased" if chain.last.state == "leased" else _COUNTED_AS.get(stage, "waiting")
    return State(stage, status, counted_as, question, _need(stage, status, question, facts))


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


def _need(stage: Stage, status: Status, question: Question | None, facts: Facts) -> Need | None:
    """Return what an unfinished change needs from the user."""
    if question and need_of(question) is not Need.INSPECT:
        return need_of(question)
    if status is Status.BLOCKED:
        return Need.UNBLOCK
    if facts.awaits_approval:
        return Need.REVIEW
    if question:
        return Need.INSPECT
    return Need.ANSWER if stage is Stage.NEEDS_YOU else None  # an early release stored no question


def _stage_of_question(question: Question) -> Stage:
    return Stage.BLOCKED if need_of(question) is Need.UNBLOCK else Stage.NEEDS_YOU


def _stage_without_question(chain: Chain[Any], facts: Facts) -> Stage:
    task_state = chain.last.state
    if task_state == "waiting" and facts.wait_reason == "input":
        return Stage.NEEDS_YOU
    if chain.landing:
        return _stage_of_landing(task_state, facts)
    if task_state == "waiting" or facts.awaits_dependency:
        return Stage.BLOCKED
    return Stage.WORKING if task_state == "leased" else Stage.QUEUED


def _stage_of_landing(task_state: str, facts: Facts) -> Stage:
    if facts.awaits_approval:
        return Stage.NEEDS_YOU
    if facts.checkpoint.lands_after and task_state == "ready":
        return Stage.CHECKING
    return Stage.IN_REVIEW if facts.checkpoint.is_in_review else Stage.CHECKING


def _stopped_status(chain: Chain[Any], facts: Facts) -> Status:
    if not facts.is_withdrawn:
        return chain.status
    return Status.REPLACED if facts.is_replaced else Status.CANCELLED


def _unfinished_status(chain: Chain[Any], facts: Facts) -> Status:
    if facts.has_failed_dependency or facts.problem:
        return Status.BLOCKED
    awaits_forge = facts.checkpoint.pull_request_waits_for not in (None, Awaited.AGENT)
    if chain.last.state == "ready" and (awaits_forge or facts.awaits_dependency):
        return Status.WAITING  # although the store counts the task as ready
    return chain.status
