"""The stored state of a change. `transitions.py` computes the next one, and `operations.py` writes it.

A *round* is one pass of an agent over the work, followed by one try at landing it. The task's own state says
whether the change is queued, running, waiting, failed or cancelled. These fields are stored, so do not rename
them.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

from msgspec import Meta, Struct

from tessera.changes.assignments import Assignment
from tessera.changes.stored import Landed, Record

CommitId = Annotated[str, Meta(pattern=r"^[0-9a-f]{4,64}$")]
UNKNOWN_COMMIT: Final = "0" * 40  # the worker uses the tip of the branch, if there is a branch
RETURNED: Final = "not_landed"  # the key of `Returned` in the input of a workflow's repair


class Phase(StrEnum):
    """Who has a change. One that has ended keeps its last phase, in which a retry continues."""

    WORKING = "working"  # an agent
    TAKEN_OVER = "taken-over"  # a person, on a separate branch
    LANDING = "landing"  # the merge worker, which has it reviewed, checked and merged


class Ending(StrEnum):
    """How a change has ended. One that has failed, or was simply cancelled, has no ending."""

    # The task is done.
    LANDED = "landed"
    UNCHANGED = "unchanged"  # there was nothing to land
    KEPT = "kept"  # its commits stay on the agent's branch
    # The task is cancelled.
    REJECTED = "rejected"  # a person has refused the work, or closed its pull request
    DROPPED = "dropped"  # the user has picked another attempt
    WITHDRAWN = "withdrawn"  # its issue was closed, or has lost its label
    REPLACED = "replaced"  # by a newer task of the same issue or item of a plan
    CLOSED_IN_PLAN = "closed-in-plan"


DELIVERED: Final = frozenset({Ending.LANDED, Ending.UNCHANGED, Ending.KEPT})
DROPPED_REASON: Final = "dropped, because the user has picked another attempt"
LEFT_PLAN: Final = frozenset({Ending.REPLACED, Ending.CLOSED_IN_PLAN})  # such changes are not reported


class Cause(StrEnum):
    """The source of a request to change an agent's branch. Each source has its own retry limit."""

    COMMENTS = "comments"  # on the task's issue, while it has no pull request
    CONFLICT = "conflict"  # with what has landed since the round began, which has no limit
    EVIDENCE = "evidence"  # its new tests pass without it
    GATES = "gates"
    MERGE_QUEUE = "merge-queue"
    PERSON = "person"
    PROOF = "proof"
    PULL_REQUEST = "pull-request"
    RESOLUTION = "resolution"  # of a conflict, which has discarded one side
    REVIEWER = "reviewer"
    REDO = "redo"
    TAKE_OVER = "take-over"  # the round waits while a person works on the branch
    HAND_BACK = "hand-back"  # the round submits that person's branch


# Why a change has a further round, to follow "because".
REASONS: Final[dict[str, str]] = {
    Cause.COMMENTS: "its issue has new comments",
    Cause.CONFLICT: "it conflicts with later changes to the same files",
    Cause.EVIDENCE: "its new tests also pass without it",
    Cause.GATES: "the gates have held back some of its edits",
    Cause.MERGE_QUEUE: "it has failed in the merge queue",
    Cause.PERSON: "a person has requested changes",
    Cause.PROOF: "its proof command fails",
    Cause.PULL_REQUEST: "its pull request needs attention",
    Cause.RESOLUTION: "resolving a conflict has dropped one of its sides",
    Cause.REVIEWER: "a reviewer agent has requested changes",
    Cause.REDO: "of a follow-up request",
}


class Work(Struct, frozen=True, omit_defaults=True):
    """An agent's branch and commit, with the details needed to build on that commit or merge it."""

    branch: str
    commit: CommitId
    base: CommitId | None = None  # the commit of the target from which the agent started
    other_bases: tuple[CommitId, ...] = ()  # the bases of merged work, if `base` does not contain them
    includes: tuple[CommitId, ...] = ()  # finished commits of other tasks that were merged into this one
    message: str = ""  # the commit message under which the work lands

    @property
    def bases(self) -> list[str]:
        """The commits from which this branch, and any task branches merged into it, were started."""
        return [commit for commit in (self.base, *self.other_bases) if commit]


NO_WORK: Final = Work("", UNKNOWN_COMMIT)


class Returned(Work, frozen=True, omit_defaults=True):
    """The work from which a further round starts, and the reason for that round."""

    why: str = ""
    summary: str = ""  # the agent's first summary of the work
    causes: tuple[str, ...] = ()  # the `Cause` of each further round
    pull_request: Record | None = None
    failed: tuple[CommitId, ...] = ()  # the commits of earlier rounds that failed the check or CI
    requests: tuple[str, ...] = ()  # the `why` of each redo, which also applies to later rounds
    is_moved: bool = False  # to another agent, which starts its own conversation
    start: CommitId | None = None  # of a person's branch, in a take-over
    tasks: tuple[str, ...] = ()  # the ids of the earlier tasks, if a workflow runs each round as its own

    @property
    def cause(self) -> str:
        """The `Cause` of this round."""
        return self.causes[-1] if self.causes else Cause.MERGE_QUEUE


class Change(Struct, frozen=True, omit_defaults=True):
    """The state of a change.

    Attributes:
        change_id: The id that the user knows it by. A retry has a new task id, but keeps this one.
        round: The number of the current round, from 0.
        work: What the agent has submitted in this round. None before that, or if it has no commit.
        returned: Why this round was started, and from which work. None in the first round of new work.
        author: The recipient that stands for the agent, which also gets the further rounds.
        landed: The result of the landing, if the work has landed.
        accepted_by: Who has accepted that it changed nothing, if a person had to.
        source: The task whose work it lands, if a workflow has run the agent in a separate task.
        follows: The change that this one follows up.
        followed_by: The change that follows this one up.
        since: When its task entered the current phase. Earlier questions belong to other phases.
        parks_before: How often its task had waited for an answer by then.
    """

    change_id: str
    assignment: Assignment = Assignment()
    phase: Phase = Phase.WORKING
    round: int = 0
    work: Work | None = None
    returned: Returned | None = None
    author: str | None = None
    ending: Ending | None = None
    landed: Landed | None = None
    accepted_by: str | None = None
    source: str | None = None
    follows: str | None = None
    followed_by: str | None = None
    since: str = ""
    parks_before: int = 0

    @property
    def commit(self) -> str | None:
        """The commit in the target branch once the work has landed, and until then the agent's."""
        if self.landed:
            return self.landed.landed
        return self.work.commit if self.work else None

    @property
    def contest(self) -> str | None:
        """For one of several competing attempts, the id of the first. A copy of an attempt is none."""
        attempts = self.assignment.merge.attempts
        return attempts[0] if self.change_id in attempts else None

    @property
    def unlanded_work(self) -> Work | None:
        """The newest work that has not landed: this round's, or else that from which the round starts."""
        if self.ending is Ending.LANDED:
            return None
        if self.phase is Phase.LANDING or self.work:
            return self.work
        return self.returned if self.returned and self.returned.branch else None
