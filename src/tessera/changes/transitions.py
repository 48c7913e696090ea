"""The life of a change, as one pure function: `advance(change, event)` returns its next state and an action.

- A team adopts a change that any repository could take, which fixes its branch and its merge worker.
- An agent works, and submits. The merge worker then lands the work, or sends it back for another round.
- A person can redirect or stop an unfinished change in any phase. That ends its lease.
- An ended change never reopens. To redirect a delivered one starts a follow-up, which is a new task.
- Failures, retries and plain cancellations are the queue's. They leave this state as it is.

`operations.py` stores the state and performs the action in one transaction.

Why: docs/decisions/coding-agents.md#a-change-is-one-task
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import asdict, replace

from tessera.changes.assignments import Assignment
from tessera.changes.change import DELIVERED, NO_WORK, Cause, Change, Ending, Phase, Returned, Work
from tessera.changes.events import (
    Accepted,
    Adopted,
    AnyEvent,
    Merged,
    Overtaken,
    ProofDecided,
    Redirected,
    SentBack,
    Stopped,
    Submitted,
)
from tessera.core.errors import InvalidState
from tessera.core.task_addresses import DEFAULT_LANDER


class RunAgent(Struct, frozen=True):
    """Queue the task for an agent, with its own locks and limits. None stands for its own recipient."""

    recipient: str | None
    is_urgent: bool = False  # it goes before the tasks of its priority that have not started


class Land(Struct, frozen=True):
    """Queue the task for the merge worker at `address`. It holds no locks there."""

    address: str


class Finish(Struct, frozen=True):
    """Submit the task's result."""


class Cancel(Struct, frozen=True):
    """Cancel the task."""

    reason: str


class FollowUp(Struct, frozen=True):
    """Add a new task with the same input, whose state is `change`. The store gives both their id."""

    change: Change
    title: str


Action = RunAgent | Land | Finish | Cancel | FollowUp
Step = tuple[Change, Action]


def advance(change: Change, event: AnyEvent) -> Step:
    """Return the next state of a change, and what to do with its task.

    Raises:
        InvalidState: The event cannot happen in this state.
    """
    if isinstance(event, Redirected):
        return _redirected(change, event)
    may_stop = change.ending not in (*DELIVERED, Ending.DROPPED)  # a new reason replaces any other
    if isinstance(event, Stopped) and may_stop and event.ending not in DELIVERED:
        return replace(change, ending=event.ending), Cancel(event.reason)
    if change.ending is not None:
        raise InvalidState(f"{change.change_id} has already ended: it is {change.ending}")
    match change.phase, event:
        case Phase.WORKING | Phase.TAKEN_OVER, Adopted() if not change.assignment.merge.lander:
            return _adopted(change, event), RunAgent(event.recipient)
        case Phase.WORKING | Phase.TAKEN_OVER, Submitted():
            return _submitted(change, event)
        case Phase.WORKING, Overtaken() if _has_own_pull_request(change):
            return _submitted(change, Submitted(event.work, lands=True))
        case Phase.LANDING, SentBack():
            return _sent_back(change, event)
        case Phase.LANDING, ProofDecided():
            decided = replace(change, assignment=replace(change.assignment, proof=event.proof))
            return decided, Land(change.assignment.merge.lander or DEFAULT_LANDER)
        case Phase.LANDING, Merged():
            return replace(change, ending=Ending.LANDED, landed=event.landed), Finish()
        case Phase.LANDING, Accepted():
            return replace(change, ending=Ending.UNCHANGED, accepted_by=event.accepted_by), Finish()
    raise InvalidState(f"this event cannot happen while {change.change_id} is {change.phase}")


def restarted(change: Change) -> Change:
    """Return the state of a change that is retried from scratch. A follow-up keeps its request."""
    first = Change(change.change_id, change.assignment, author=change.author, follows=change.follows)
    requests = change.returned.requests if change.follows and change.returned else ()
    if not requests:
        return first
    returned = Returned("", NO_WORK.commit, why=requests[-1], causes=(Cause.REDO,), requests=requests)
    return replace(first, returned=returned)


def _has_own_pull_request(change: Change) -> bool:
    """Return True if a change has a pull request, and no workflow decides when it lands."""
    return bool(change.returned and change.returned.pull_request) and not change.assignment.keeps_branch


def _adopted(change: Change, event: Adopted) -> Change:
    merge = replace(change.assignment.merge, lander=event.lander)
    if not merge.target:
        merge = replace(merge, target=event.target, last_rename=event.last_rename)
    return replace(change, assignment=replace(change.assignment, merge=merge))


def _submitted(change: Change, event: Submitted) -> Step:
    submitted = replace(change, work=event.work, author=event.author or change.author)
    if event.lands:
        address = change.assignment.merge.lander or DEFAULT_LANDER
        return replace(submitted, phase=Phase.LANDING), Land(address)
    return replace(submitted, ending=Ending.KEPT if event.work else Ending.UNCHANGED), Finish()


def _sent_back(change: Change, event: SentBack) -> Step:
    work = change.work or NO_WORK
    work = replace(work, commit=event.commit or work.commit)
    returned = _returned(change, work, event.cause, event.why)
    returned = replace(
        returned,
        summary=returned.summary or event.summary,
        pull_request=event.pull_request or returned.pull_request,
        failed=(*returned.failed, work.commit) if event.has_failed else returned.failed,
    )
    if change.source is not None:  # its workflow reads the result, and runs the next round
        returned = replace(returned, tasks=(*returned.tasks, change.source))
        return replace(change, returned=returned, ending=Ending.KEPT), Finish()
    # Other branches wait for the repair of a conflict.
    is_first_conflict = event.cause is Cause.CONFLICT and returned.causes.count(Cause.CONFLICT) == 1
    return _next_round(change, Phase.WORKING, returned), RunAgent(change.author, is_first_conflict)


def _redirected(change: Change, event: Redirected) -> Step:
    _require_redirectable(change)
    work = event.work or change.unlanded_work or NO_WORK
    returned = _returned(change, work, event.cause, event.why)
    returned = replace(
        returned,
        requests=(*returned.requests, event.why) if event.cause is Cause.REDO else returned.requests,
        pull_request=None,
        is_moved=event.recipient is not None,
        start=event.start,
    )
    phase = Phase.TAKEN_OVER if event.cause is Cause.TAKE_OVER else Phase.WORKING
    assignment = _reassigned(change.assignment, event.assignment)
    author = event.recipient or change.author
    if change.ending is None:
        continued = replace(_next_round(change, phase, returned), assignment=assignment, author=author)
        return continued, RunAgent(author)
    first = replace(returned, causes=(event.cause,), summary="", failed=())
    alone = replace(assignment, merge=replace(assignment.merge, attempts=()))
    if alone.proof and change.ending is not Ending.KEPT:  # it now passes on the target branch
        alone = replace(alone, proof=replace(alone.proof, must_fail_without=False))
    follow_up = Change("", alone, phase, returned=first, author=author, follows=change.change_id)
    return change, FollowUp(follow_up, event.title)


def _reassigned(old: Assignment, new: Assignment | None) -> Assignment:
    """Return the assignment of a further round. It keeps its reviewers, its rivals and its proof."""
    if new is None:
        return old
    merge = replace(
        new.merge,
        lander=old.merge.lander,
        has_default_review=old.merge.has_default_review,
        needs_approval=old.merge.needs_approval or new.merge.needs_approval,
        attempts=old.merge.attempts,
    )
    return replace(new, merge=merge, proof=old.proof)


def _require_redirectable(change: Change) -> None:
    name = change.change_id
    if change.assignment.keeps_branch or change.source:
        raise InvalidState(
            f"{name} is part of a workflow, which decides what happens to its work. Steer it with"
            " `tessera tell`, or repeat the workflow with `tessera retry TASK --copy`"
        )
    if change.ending is Ending.DROPPED:
        raise InvalidState(
            f"{name} was dropped, because the user has picked another attempt. Continue that one, or"
            " delegate a new change"
        )
    if change.ending is not None and change.ending not in DELIVERED:
        raise InvalidState(f"{name} is {change.ending}. To continue it: tessera retry {name}")
    if change.followed_by is not None:
        raise InvalidState(f"{name} is continued as {change.followed_by}: use that id")


def _returned(change: Change, work: Work, cause: Cause, why: str) -> Returned:
    """Return what the next round starts from. It keeps what earlier rounds have collected."""
    earlier = change.returned or Returned("", work.commit)
    fields = {name: value for name, value in asdict(work).items() if name in Work.__struct_fields__}
    causes = (*earlier.causes, cause)
    return replace(earlier, **fields | {"message": ""}, why=why, causes=causes, is_moved=False, start=None)


def _next_round(change: Change, phase: Phase, returned: Returned) -> Change:
    return replace(change, phase=phase, round=change.round + 1, work=None, returned=returned)
