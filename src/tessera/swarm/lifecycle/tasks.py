"""Create and look up the merge tasks and follow-up tasks that belong to a user's task.

The branch of task `ID` is merged by a separate task, `land:ID`. The queue retries that task if the merge is
interrupted. If the branch needs fixes, an agent gets a follow-up task: `again1:ID`, then `again2:ID`, and so
on. These ids are deterministic, so enqueueing again after a crash creates no duplicate.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import TITLE_CHARS_MAX
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.queue.removed_tasks import REMOVED
from tessera.reviews.verdicts import review_in
from tessera.swarm.lifecycle import outcomes
from tessera.swarm.lifecycle.work import RETURNED, Returned, split_brief, stored_output
from tessera.transcripts.related_tasks import derived_id
from tessera.user_tasks import names
from tessera.worker import Context

KIND: Final = names.LANDING_KIND
TITLE_PREFIX: Final = "Land: "
UNCHANGED: Final = "unchanged"  # a key in the brief of a landing that has no work
QUEUE_SUFFIX: Final = names.LANDING_QUEUE_SUFFIX
original_id = names.original_id


def queue_for(queue: str) -> str:
    """Return the name of the queue that holds the merge tasks for `queue`."""
    return f"{queue}{QUEUE_SUFFIX}"


def define_queue_for(store: Tessera, queue: str) -> str:
    """Create the companion queue that holds the merge tasks of `queue`, and return its name.

    If the API key may not create queues, only return the name.
    """
    with suppress(Forbidden, ScopeDenied):
        store.define_queue(queue_for(queue))
    return queue_for(queue)


def enqueue_landing(store: Tessera, queue: str, task_id: str, title: str, locks: Sequence[str]) -> None:
    """Enqueue a merge task, which runs once the agent's task `task_id` has finished.

    Call this before submitting the agent's result, so that a crash cannot leave the branch unmerged. `locks`
    names the exclusive locks that an agent must hold if the branch is returned to it for fixes.
    """
    store.enqueue(
        queue=queue_for(queue),
        kind=KIND,
        brief={"task": task_id, "alone": list(locks)},
        task_id=landing_id(task_id),
        depends_on=[task_id],
        title=f"{TITLE_PREFIX}{title}"[:TITLE_CHARS_MAX],
    )


def enqueue_tick(store: Tessera, queue: str, task_id: str, title: str, base: str) -> None:
    """Enqueue a task that marks `task_id` as done in the Markdown plan that it came from.

    Use this if `task_id` changed no files, and so has no branch to merge. `base` is the commit from which its
    agent started.
    """
    store.enqueue(
        queue=queue_for(queue),
        kind=KIND,
        brief={"task": task_id, UNCHANGED: base},
        task_id=derived_id("tick", task_id),
        depends_on=[task_id],
        title=f"{TITLE_PREFIX}{title}"[:TITLE_CHARS_MAX],
    )


def send_back(store: Tessera, task: TaskView, returned: Returned, title: str, locks: Sequence[str]) -> str:
    """Enqueue a follow-up task that asks an agent to fix an unmergeable branch. Return its id."""
    brief = split_brief(task.brief)[0]
    return store.enqueue(
        queue=task.queue,
        kind=task.kind,
        effect_class=task.effect_class,
        priority=task.priority,
        brief={**brief, RETURNED: msgspec.json.decode(msgspec.json.encode(returned))},
        task_id=derived_id(f"again{returned.times}", returned.task),
        title=title,
        alone=list(locks),
    )


def sent_back_as(store: Tessera, task: TaskView) -> TaskView | None:
    """Return the follow-up task that was enqueued to fix `task`'s branch, or None if there is none.

    A branch can need several rounds of fixes, each with its own task. Rounds that the retention policy has
    deleted are skipped.
    """
    returned = split_brief(task.brief)[1]
    times = returned.times if returned else 0
    while True:
        times += 1
        try:
            return store.task(derived_id(f"again{times}", attempts_of(task)[0]))
        except NotFound as error:
            if REMOVED not in error.detail:
                return None


def landing_id(task_id: str) -> str:
    """Return the id of the task that merges the branch of `task_id`, such as `land:ID`."""
    return derived_id("land", task_id)


def attempts_of(task: TaskView) -> list[str]:
    """Return the ids of the original task and its follow-up tasks, in order, ending with `task`.

    A follow-up task is created each time the work is returned to an agent for changes.
    """
    returned = split_brief(task.brief)[1]
    if returned is None or not returned.task:
        return [task.task_id]
    earlier = [derived_id(f"again{number}", returned.task) for number in range(1, returned.times)]
    return [returned.task, *earlier, task.task_id]


def lineage_of(store: Tessera, task: TaskView) -> list[TaskView]:
    """Return `task` and the earlier tasks that worked on the same change.

    These are the user's original task, each task created to fix its branch, and any retries of those tasks.
    Tasks that are no longer stored are skipped.
    """
    found = {}
    for task_id in attempts_of(task):
        with suppress(NotFound):
            member = task if task_id == task.task_id else store.task(task_id, follow=True)
            found[member.task_id] = member
            while member.requeued_from is not None:
                member = store.task(member.requeued_from)
                found[member.task_id] = member
    return list(found.values())


def cancelled_prerequisites(store: Tessera, task: TaskView) -> list[TaskView]:
    """Return the dependencies and subtasks of `task` that had their merge cancelled.

    Indirect dependencies and subtasks are included.
    """
    cancelled, todo, seen = [], lineage_of(store, task), set[str]()
    while todo:
        dependent = todo.pop()
        for task_id in sorted({*dependent.depends_on, *dependent.children} - seen):
            seen.add(task_id)
            with suppress(Forbidden, NotFound, ScopeDenied):  # for example, the task has no landing
                prerequisite = store.task(task_id, follow=True)
                state = _landing_state(store, prerequisite)
                if state == "cancelled":
                    cancelled.append(prerequisite)
                if state != "landed":
                    todo.append(prerequisite)
    return cancelled


def _landing_state(store: Tessera, task: TaskView) -> str:
    """Return the merge status of `task`'s branch.

    Returns:
        - "landed" if the branch was merged.
        - "cancelled" if a reviewer rejected it.
        - Otherwise the state, such as "ready" or "dead", of the task that is to merge or fix it.
    """
    landing = store.task(landing_id(task.task_id), follow=True)
    if landing.state != "done":
        return landing.state
    outcome = outcomes.parse(stored_output(store, landing.task_id))
    if isinstance(outcome, outcomes.Refused) and review_in(store.handover(landing.task_id).checkpoint):
        return "cancelled"  # a reviewer has rejected it
    if not isinstance(outcome, outcomes.SentBack):
        return "landed" if isinstance(outcome, outcomes.Landed) else landing.state
    again = store.task(outcome.sent_back_as, follow=True)
    return _landing_state(store, again) if again.state == "done" else again.state


def is_held(context: Context) -> bool:
    """Ask the store whether this worker still holds its lease."""
    task = context.store.task(context.lease.task_id)
    return task.state == "leased" and task.attempts == context.lease.attempts
