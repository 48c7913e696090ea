"""Turn the arguments of `delegate` into a task: what it inherits, which files it gets and where it lands.

A task's *origin* is what waits for it: the task that its sender holds, or else the sender's conversation.

A task with `worktree` is for a *started* agent, which Tessera runs for it. Its `Assignment` has either the
`merge` of a change or a `snapshot` of the sender's checkout to study. A `Place` says which branch a change
starts from and goes to.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from tessera.api.untrusted import attributed, quote
from tessera.changes import acceptance, proofs
from tessera.changes.assignments import Assignment, Attachment, Delivery, Merge, with_assignment
from tessera.changes.change import Phase
from tessera.changes.git_history.branches import Branches
from tessera.changes.lookups import find_change, newest_change
from tessera.changes.models import StoredChange
from tessera.core import text_tasks
from tessera.core.errors import Forbidden, InvalidRequest, NotFound
from tessera.core.names import TEAM_QUEUE
from tessera.core.paging import all_pages
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import DEPTH, ORIGIN, is_reserved, origin_of, recipient_of
from tessera.core.text import label_text
from tessera.library import Tessera
from tessera.models import SentTask, TaskView
from tessera.queue.models import Lease
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import blocking_delegation
from tessera.team.lead.attaching import HOW_TO_ATTACH
from tessera.team.lead.delegation_tools import Delegate
from tessera.team.started.records import Place

DEPTH_MAX: Final = 3
PER_TASK_MAX: Final = 20
PER_CONVERSATION_MAX: Final = 200


def delegated_from(store: Tessera, origin: str) -> list[str]:
    """Return the ids of the tasks with an origin, except those that a retry has replaced."""
    pages = all_pages(store.overview, labels={ORIGIN: origin})
    return [task.task_id for page in pages for task in page.tasks if task.requeued_as is None]


def parent_among(held: Mapping[str, Lease], wanted: str | None) -> Lease | None:
    """Return the held task for which an agent delegates. Raise `InvalidRequest` if that is unclear."""
    if len(held) <= 1:
        return next(iter(held.values()), None)
    if wanted is None or wanted not in held:
        raise InvalidRequest(
            "part_of: you hold several tasks",
            next=f"Call again with part_of set to one of: {', '.join(held)}.",
        )
    return held[wanted]


def may_wait(store: Tessera, parent: Lease, after: list[str]) -> bool:
    """Return True if a held task can wait for a new one that depends on `after`.

    Any unfinished task except a sibling may itself be waiting for the held one, which would close a circle.
    """
    try:
        earlier = [store.task(task_id, follow=True) for task_id in after]
    except NotFound:
        raise InvalidRequest("after: a task does not exist", next="Use ids that delegate returned.") from None
    origin = origin_of(parent.task_id)
    return all(task.state in ENDED_STATES or (task.labels or {}).get(ORIGIN) == origin for task in earlier)


def task_fields(store: Tessera, text: str, sender: str, origin: str, parent: Lease | None) -> dict[str, Any]:
    """Return a delegated task's fields. Raise `Forbidden` if it would be too far from the user's request."""
    if not text.strip():
        raise InvalidRequest("text: the text is empty; describe what the agent should do")
    inherited = label_text.extended(store.task(parent.task_id).labels or {}, {}) if parent else {}
    depth = inherited.get(DEPTH, "0")
    if not depth.isdecimal() or int(depth) >= DEPTH_MAX:
        raise Forbidden(f"your task has already been delegated {depth} times", next="Do the work yourself.")
    labels = inherited | {ORIGIN: origin, DEPTH: str(int(depth) + 1)}
    quoted_text = attributed("task", text.strip(), f"The AI agent {sender}")
    basics = {"kind": text_tasks.DEFAULT_KIND, "title": blocking_delegation.title_of(text), "sender": sender}
    if parent is None:
        return basics | text_tasks.fields(quoted_text, labels)
    scope = {"queue": parent.queue, "effect_class": parent.effect_class, "priority": parent.priority}
    return basics | scope | text_tasks.fields(quoted_text, labels)


def with_follow_ups(store: Tessera, task_ids: list[str]) -> list[str]:
    """Return the ids of the tasks that come first, and those of their unfinished follow-ups."""
    earlier = set(task_ids)
    for task_id in task_ids:
        found = find_change(store, task_id)
        if found and found.change.followed_by and not (newest := newest_change(store, task_id)).has_ended:
            earlier.add(newest.task.task_id)
    return sorted(earlier)


def dependency_fields(store: Tessera, earlier: list[str], *, are_needed: bool) -> dict[str, list[str]]:
    """Return the dependencies of a new task. An attempt stands for all of them, of which one must land."""
    single = []
    attempts: set[str] = set()
    for task_id in earlier:
        found = find_change(store, task_id)
        if found and found.change.assignment.merge.attempts:
            attempts.update(found.change.assignment.merge.attempts)
        else:
            single.append(task_id)
    if are_needed and single:
        return {"needs": single, "after": sorted(attempts)}
    return {"depends_on": [*single, *sorted(attempts)]}


def require_room(store: Tessera, origin: str, *, is_task: bool) -> None:
    """Raise `Forbidden` if a task or a conversation has delegated as many tasks as it may."""
    count = len(delegated_from(store, origin))
    if is_task and count >= PER_TASK_MAX:
        raise Forbidden(f"your task has delegated {count} tasks", next="Do the rest yourself, or use split.")
    if count >= PER_CONVERSATION_MAX:
        raise Forbidden(
            f"this conversation has delegated {count} tasks",
            next="Tell the user, who can start a new conversation or use `tessera enqueue --file`.",
        )


def is_started(task: SentTask | TaskView) -> bool:
    """Return True for a started agent's task. A user's own queue may have the same name."""
    return task.queue == TEAM_QUEUE and is_reserved(recipient_of(task.labels) or "")


def merge_of(found: StoredChange | None) -> Merge | None:
    """Return how a task's work lands. Return None for a reading task, and while a joined agent may do it."""
    if found is None or found.change.assignment.delivery is Delivery.ANSWER:
        return None
    change = found.change
    has_reached_lander = change.phase is Phase.LANDING or change.returned is not None
    return change.assignment.merge if change.assignment.merge.target or has_reached_lander else None


def assignment_for(
    session: JoinedSession, request: Delegate, model: str, attached: tuple[Attachment, ...]
) -> Assignment | None:
    """Return the assignment of a new task on the lead's checkout, or None if it starts no agent."""
    options = (request.review, request.ask_user, request.branch, request.proof)
    if request.worktree != "change" and any(options):
        raise InvalidRequest(
            "review, ask_user, branch and proof apply only to a change",
            next='Set worktree to "change", or omit them.',
        )
    if request.worktree is None:
        if request.uncommitted:
            raise InvalidRequest("uncommitted applies only to a change", next='Set worktree to "change".')
        return None
    lander = session.starter.lander(request.review)
    proof = proofs.checked(request.proof) if request.proof else None
    if proof:
        session.starter.require_sandbox()
    place = _place_of_request(session, request) if request.worktree == "change" else None
    assignment = session.starter.prepare(request.worktree, request.text, place, attached)
    if place is not None:
        merge = replace(
            assignment.merge,
            lander=lander,
            needs_approval=request.ask_user or bool(request.attempts) or session.is_read_only(),
            has_default_review=not request.review,
        )
        assignment = replace(assignment, merge=merge, proof=proof)
    return replace(
        assignment,
        model=model,
        effort=request.effort or "",
        attachments=attached,
        runs_after_failures=bool(request.after and not request.needs),
    )


def started_fields(brief: dict[str, Any], assignment: Assignment) -> dict[str, Any]:
    """Return the fields that turn a delegated task into one with `assignment`."""
    report = {acceptance.REPORT: True} if assignment.is_read_only else {}
    return {"queue": TEAM_QUEUE, "brief": with_assignment(brief | report, assignment)}


def identity_of(assignment: Assignment) -> list[Any]:
    """Return what makes the same words another task, such as other files or another branch."""
    merge = assignment.merge
    place = None if assignment.is_read_only else (merge.target, merge.lander, merge.needs_approval)
    others = (assignment.model, merge.is_uncommitted, assignment.proof and [assignment.proof.command])
    files = [[each.path, each.digest] for each in assignment.attachments]
    effort = assignment.effort and {"effort": assignment.effort}
    return [assignment.after, place, assignment.runs_after_failures, *filter(None, (*others, files, effort))]


def require_order(session: JoinedSession, earlier: Iterable[str], assignment: Assignment | None) -> None:
    """Raise `InvalidRequest` if a new task would lack the files of an unfinished one that comes first.

    Only a change can wait for a change. A snapshot is taken now, and a running agent keeps its own files.
    """
    store = session.store()
    for task_id in earlier:
        found = find_change(store, task_id)
        if found is None and assignment is None:  # the store may accept a task that this key cannot read
            continue
        task = found.task if found else _earlier_task(store, task_id)
        if task.state in ENDED_STATES or (found and found.change.assignment.is_read_only):
            continue
        if first := merge_of(found):
            is_lacking = not _follows(assignment, first, Branches(session.member.directory).target_of(first))
        else:
            is_lacking = assignment is not None and assignment.is_read_only
        if is_lacking:
            advice = " To choose who reviews a change, set its review." if first else ""
            raise InvalidRequest(
                f"the agent would get your files as they are now, without the changes of {task_id}",
                next=f"Delegate this task once that one has ended.{advice}",
            )


def remarks_on_files(assignment: Assignment) -> list[str]:
    """Return what the lead should know about the files that an agent gets."""
    snapshot = assignment.snapshot
    if snapshot is None:
        return _remarks_on_change(assignment.merge)
    changes = "with your uncommitted changes" if snapshot.changed else "which has no uncommitted changes"
    lines = [f"The agent gets a copy of your checkout, {changes}."]
    if omitted := "\n".join(snapshot.omitted):
        lines.append(f"It does not get the uncommitted content of:\n{quote(omitted)}")
        lines.append(HOW_TO_ATTACH)
    return lines


def _remarks_on_change(change: Merge) -> list[str]:
    approved = ", once the user has approved its diff" if change.needs_approval else ""
    if change.is_uncommitted:
        lines = [
            f"The agent continues the files on {change.target}, and its change stays uncommitted{approved}."
        ]
    elif change.base:
        lines = [
            f"Tessera commits the change to its own branch {change.target}{approved}.",
            "Do not check that out, and push it only after you have the result.",
        ]
    else:
        lines = [f"Tessera commits the change to the branch {change.target}{approved}."]
    if missing := "\n".join(change.missing):
        lines.append(f"The agent lacks your uncommitted changes to:\n{quote(missing)}")
    if missing and not (change.base or change.is_uncommitted):
        lines.append("If it edits one of these files, its change waits until yours is committed or stashed.")
    if missing and not change.ignored:
        lines.append(HOW_TO_ATTACH)
    if ignored := "\n".join(change.ignored):
        lines.append(f"The agent lacks these named files, because git ignores them:\n{quote(ignored)}")
        lines.append(
            f"{HOW_TO_ATTACH} To give one to every agent, even with secrets, the user can add it to `copy`"
            " under [workspace] in swarm.toml, and run `tessera team`."
        )
    return lines


def _follows(assignment: Assignment | None, first: Merge, target: str | None) -> bool:
    """Return True if a new task starts from the change `first`, which lands in the branch `target`."""
    if assignment is None or assignment.is_read_only:
        return False
    merge = assignment.merge
    return target in (merge.target, merge.base) and (merge.is_uncommitted or not first.is_uncommitted)


def _earlier_task(store: Tessera, task_id: str) -> TaskView:
    """Return a task in `needs` or `after`. Raise `InvalidRequest` if the store lacks it."""
    try:
        return store.task(task_id, follow=True)
    except (Forbidden, NotFound):
        raise InvalidRequest(
            "an earlier task does not exist, or retention has removed it",
            next="Use ids that delegate returned.",
        ) from None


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
    applied = [change for change in earlier if change.is_uncommitted]
    if place.uncommitted is None and applied:
        if place.branch:
            raise InvalidRequest(
                "branch: it would lack an earlier change, which goes into the user's uncommitted files",
                next="Omit branch. Or, once the user has committed that change, set uncommitted to false.",
            )
        return _same_place(branches, applied[0])
    present = (change for change in earlier if change.base and not branches.is_gone(change))
    earlier_branches = sorted({branches.target_of(change) or "" for change in present} - {place.branch})
    if len(earlier_branches) > 1:
        raise InvalidRequest(
            f"the earlier changes are on different branches ({', '.join(earlier_branches)}), so this one"
            " would lack some",
            next="Give changes that belong together the same branch.",
        )
    if earlier_branches and not place.branch:
        return replace(place, branch=earlier_branches[0])
    return replace(place, base=earlier_branches[0] if earlier_branches else "")


def place_of_follow_up(branches: Branches, found: StoredChange, branch: str | None) -> Place | None:
    """Return the place of a change's next round: `branch`, its own, or a new one if that is deleted.

    Return None for a reading task. Raise `InvalidRequest` if the task cannot move.
    """
    merge = merge_of(found)
    if branch and branch != (merge and branches.target_of(merge)):
        if not merge or merge.is_uncommitted or merge.attempts or found.change.landed:
            raise InvalidRequest(
                "branch: only an unlanded change can move, and not an attempt or one for uncommitted files",
                next="Delegate a new change with that branch.",
            )
        return Place(branch, uncommitted=False)
    return _same_place(branches, merge) if merge else None


def _same_place(branches: Branches, change: Merge) -> Place:
    if branches.is_gone(change):
        return Place(uncommitted=change.is_uncommitted, needs_branch=bool(change.base))
    return Place(branches.target_of(change) or "", uncommitted=change.is_uncommitted, is_follow_up=True)


def _earlier_changes(session: JoinedSession, request: Delegate) -> Iterator[Merge]:
    """Yield the changes that come first. An unknown id is refused here, before a branch is created."""
    for task_id in request.earlier():
        _earlier_task(session.store(), task_id)
        if merge := merge_of(find_change(session.store(), task_id)):
            yield merge
