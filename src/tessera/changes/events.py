"""What can happen to a change. A worker reports the first six events under its lease."""

from __future__ import annotations

from msgspec import Struct

from tessera.changes.assignments import Assignment, Proof
from tessera.changes.change import Cause, CommitId, Ending, Work
from tessera.changes.stored import Landed, Record


class Event(Struct, frozen=True, tag_field="type", tag=str.lower, omit_defaults=True):
    """The base class of the events."""


class Adopted(Event, frozen=True):
    """A repository's team is about to start a change that names no merge worker, and keeps it from now on."""

    recipient: str  # the address of its agents
    lander: str  # the address of its merge worker
    target: str  # the branch from which the agent starts, unless the change names one
    last_rename: int | None = None  # see `Merge`


class Submitted(Event, frozen=True):
    """The agent has finished its round."""

    work: Work | None  # None if it has no commit
    lands: bool  # the merge worker must land the work, or have it accepted that there is none
    author: str | None = None  # the recipient for further rounds, if not the task's own


class SentBack(Event, frozen=True):
    """The work cannot land until an agent fixes the problem described in `why`."""

    why: str
    cause: Cause = Cause.MERGE_QUEUE
    summary: str = ""  # of the agent's final message
    commit: CommitId | None = None  # from which the agent continues; default: its own
    pull_request: Record | None = None  # default: as in the previous round
    has_failed: bool = False  # the check or CI has failed, so the gates are stricter about what follows


class ProofDecided(Event, frozen=True):
    """The task's sender or a person has replaced, relaxed or dropped its proof, so the landing restarts."""

    proof: Proof | None


class Merged(Event, frozen=True):
    """The work is in the target branch, or in the user's files."""

    landed: Landed


class Accepted(Event, frozen=True):
    """The change has nothing to land, and counts as finished nevertheless."""

    accepted_by: str | None = None  # None if it needed no acceptance


class Redirected(Event, frozen=True):
    """A person or the task's sender asks for a further round, whatever the change is doing."""

    why: str
    cause: Cause = Cause.REDO
    work: Work | None = None  # from which the round starts; default: the unlanded work
    start: CommitId | None = None  # of a person's branch, in a take-over
    assignment: Assignment | None = None  # default: as before
    recipient: str | None = None  # another agent
    title: str = ""  # of the follow-up, if the change is already delivered


class Overtaken(Event, frozen=True):
    """A person has merged the pull request, so the round needs no agent."""

    work: Work | None


class Stopped(Event, frozen=True):
    """The change must not be delivered, for a reason that `ending` names."""

    ending: Ending
    reason: str


AnyEvent = (
    Adopted | Submitted | SentBack | ProofDecided | Merged | Accepted | Redirected | Overtaken | Stopped
)
