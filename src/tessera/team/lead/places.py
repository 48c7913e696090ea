"""Decide where a lead's change lands: where the lead asks, or else with the changes that it builds on."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from tessera.changes.calls import Change, call_in
from tessera.changes.lookups import chain_of
from tessera.changes.rounds import Round
from tessera.core.errors import InvalidRequest, NotFound
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead.branches import Branches
from tessera.team.lead.delegation_tools import Delegate
from tessera.team.started.records import Place


def _unknown_task() -> InvalidRequest:
    """Return the error for an id in `needs` or `after` that the store lacks."""
    return InvalidRequest(
        "an earlier task does not exist, or retention has removed it", next="Use ids that delegate returned."
    )


def _place_of_request(session: JoinedSession, request: Delegate) -> Place:
    """Return the place of a new change. Raise `InvalidRequest` if it would lack the work that it needs."""
    place = Place(request.branch or "", request.uncommitted, request=repr(replace(request, text="")))
    if place.branch and place.uncommitted:
        raise InvalidRequest(
            "uncommitted: that change goes into the user's files, and so cannot have a branch",
            next="Omit one of the two. For a branch, the user's edits must be committed first.",
        )
    branches = Branches(session.member.directory)
    earlier = list(_earlier_changes(session, request))
    if place.uncommitted:
        return place
    applied = [each for each in earlier if each.is_uncommitted]
    if place.uncommitted is None and applied:
        if place.branch:
            raise InvalidRequest(
                "branch: it would lack an earlier change, which goes into the user's uncommitted files",
                next="Omit branch. Or, once the user has committed that change, set uncommitted to false.",
            )
        return _same_place(branches, applied[0])
    present = (each for each in earlier if each.base and not branches.is_gone(each))
    own = sorted({branches.target_of(each) or "" for each in present} - {place.branch})
    if len(own) > 1:
        raise InvalidRequest(
            f"the earlier changes are on different branches ({', '.join(own)}), so this one would lack some",
            next="Give changes that belong together the same branch.",
        )
    if own and not place.branch:
        return replace(place, branch=own[0])
    return replace(place, base=own[0] if own else "")


def place_of_follow_up(branches: Branches, current: Round, branch: str | None) -> Place | None:
    """Return the place of a change's next round: `branch`, its own, or a new one if that is deleted.

    Return None for a reading task. Raise `InvalidRequest` if the task cannot move.
    """
    change = call_in(current.task.brief).change
    if branch and branch != branches.target_of(change):
        if (
            not change
            or change.is_uncommitted
            or change.attempts
            or current.output(current.last).get("landed")
        ):
            raise InvalidRequest(
                "branch: only an unlanded change can move, and not an attempt or one for uncommitted files",
                next="Delegate a new change with that branch.",
            )
        return Place(branch, uncommitted=False)
    return _same_place(branches, change) if change else None


def _same_place(branches: Branches, change: Change) -> Place:
    if branches.is_gone(change):
        return Place(uncommitted=change.is_uncommitted, needs_branch=bool(change.base))
    return Place(branches.target_of(change) or "", uncommitted=change.is_uncommitted, is_follow_up=True)


def _earlier_changes(session: JoinedSession, request: Delegate) -> Iterator[Change]:
    """Yield the changes that come first. An unknown id is refused here, before a branch is created."""
    for task_id in request.earlier():
        try:
            chain = chain_of(session.store(), task_id)
        except NotFound:
            raise _unknown_task() from None
        if change := call_in(chain.tasks[-1].brief).change:
            yield change
