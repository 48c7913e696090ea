"""Read changes through the API of a local or remote store."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from tessera.changes import stored
from tessera.changes.change import Change, Phase
from tessera.changes.models import Round, StoredChange
from tessera.changes.state import Facts
from tessera.core.documents import lenient
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.queue import cancel
from tessera.queue.models import Question

if TYPE_CHECKING:
    from tessera.library import Tessera


def coding_queues(store: Tessera, only: str | None = None) -> list[str]:
    """Return the names of the queues whose tasks are changes. With `only`, return at most that one."""
    with suppress(Forbidden, ScopeDenied):
        return [queue.name for queue in store.queues() if queue.coding_agents and only in (None, queue.name)]
    return []


def find_change(store: Tessera, task_id: str) -> StoredChange | None:
    """Return a task's change. Return None if it is not a coding task, was removed, or cannot be read."""
    with suppress(Forbidden, InvalidState, NotFound, ScopeDenied):
        return store.code_change(task_id)
    return None


def newest_change(store: Tessera, task_id: str) -> StoredChange:
    """Return a task's change or, if that was followed up, its last follow-up."""
    return with_follow_ups(store.code_change(task_id), partial(find_change, store))[-1]


def with_follow_ups(found: StoredChange, find: Callable[[str], StoredChange | None]) -> list[StoredChange]:
    """Return a change and then its follow-ups, oldest first. `find` looks one up by its id."""
    changes = [found]
    while found.change.followed_by and (follow_up := find(found.change.followed_by)):
        changes.append(follow_up)
        found = follow_up
    return changes


def predecessors(store: Tessera, found: StoredChange) -> list[StoredChange]:
    """Return the changes that a change follows up, oldest first, unless retention has removed them."""
    earlier = find_change(store, found.change.follows) if found.change.follows else None
    return [*predecessors(store, earlier), earlier] if earlier else []


def continued_changes(store: Tessera, change: Change) -> list[StoredChange]:
    """Return the changes that a change follows up, or its workflow's earlier calls, oldest first."""
    calls = (*change.assignment.earlier, *(change.returned.tasks if change.returned else ()))
    earlier = [found for task_id in dict.fromkeys(calls) if (found := find_change(store, task_id))]
    while change.follows and (followed := find_change(store, change.follows)):
        earlier.insert(0, followed)
        change = followed.change
    return earlier


def all_changes(store: Tessera, queue: str, **filters: Any) -> Iterator[StoredChange]:
    """Yield the changes of a queue that match the filters of `Tessera.code_changes`, oldest first."""
    return all_items(store.code_changes, queue=queue, limit=PAGE_MAX, **filters)


def changes_among(store: Tessera, task_ids: Sequence[str], **filters: Any) -> Iterator[StoredChange]:
    """Yield the changes of those tasks that have one, and that the caller may read."""
    with suppress(Forbidden, ScopeDenied):
        for start in range(0, len(task_ids), PAGE_MAX):
            some = list(task_ids[start : start + PAGE_MAX])
            yield from all_items(store.code_changes, task_ids=some, limit=PAGE_MAX, **filters)


def phase_at(change: Change, rounds: Sequence[Round], time: str) -> tuple[int, Phase]:
    """Return the round that a change was in at `time`, and whether an agent or the merge worker had it."""
    if change.source:
        return change.round, Phase.LANDING
    for each in rounds:
        is_current = each.number == change.round
        if is_current or time < (each.ended_at or ""):
            was_handed_on = change.phase is Phase.LANDING or not is_current
            is_landing = was_handed_on and each.submitted_at is not None and time >= each.submitted_at
            return each.number, Phase.LANDING if is_landing else Phase.WORKING
    return change.round, Phase.WORKING


def landing_warning(found: StoredChange) -> str:
    """Return a warning if a cancelled change was interrupted while it moved its target branch, or else ""."""
    move = cancel.move_in(found.checkpoint) if found.task.state == "cancelled" else None
    if move is None:
        return ""
    return (
        "it is now cancelled, but an interrupted attempt may already have landed it."
        f" To find out: git fetch; git branch --all --contains {move.commit[:12]}"
    )


def calls_of(change: Change) -> list[str]:
    """Return the ids of the workflow's calls whose work a change lands or repairs, oldest first."""
    earlier = change.returned.tasks if change.returned else ()
    return list(dict.fromkeys(filter(None, (*earlier, change.source))))


def is_part_of_workflow(change: Change) -> bool:
    """Return True for a workflow's call or landing. Only the workflow can give it another round."""
    return change.assignment.keeps_branch or change.source is not None


def unlanded_rounds(store: Tessera, found: StoredChange) -> list[Round]:
    """Return the rounds whose work lands with a change, oldest first. A workflow has a task for each."""
    earlier = (*found.change.assignment.earlier, *calls_of(found.change))
    others = (find_change(store, task_id) for task_id in earlier)
    return [each for other in (*others, found) if other for each in other.rounds]


def latest_output(found: StoredChange) -> dict[str, Any]:
    """Return the newest output of a change's agent. It is empty if no agent has finished."""
    outputs = (each.output for each in reversed(found.rounds))
    return next((output for output in outputs if isinstance(output, dict)), {})


def checkpoint_of(found: StoredChange) -> stored.Checkpoint:
    """Return the checkpoint of a change's current phase. It is empty if it has another format."""
    return lenient.convert(found.checkpoint, stored.Checkpoint) or stored.Checkpoint()


def facts_of(store: Tessera, found: StoredChange, questions: Sequence[Question] | None = None) -> Facts:
    """Read what `state_of` needs to know about a change's task. Pass its open `questions` if known."""
    task = found.task
    if found.has_ended:
        return Facts(task.state, is_dismissed=task.state == "dead" and task.cancel_reason is not None)
    if questions is None:
        questions = store.questions(task.task_id, open=True).questions
    saved = checkpoint_of(found) if found.change.phase is Phase.LANDING else stored.Checkpoint()
    return Facts(task.state, questions, task.wait_reason, saved)


def output_of(store: Tessera, task_id: str) -> Any:
    """Read a task's output. Return None unless the task is done."""
    return next((result.output for result in store.results(task_id) if result.ok), None)
