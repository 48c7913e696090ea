"""Create and look up a team's tasks, including the merge tasks and follow-up tasks of a user's task.

The branch of task `ID` is merged by a separate task, `land:ID`. The queue retries that task if the merge is
interrupted. If the branch needs fixes, an agent gets a follow-up task: `again1:ID`, then `again2:ID`, and so
on. These ids are deterministic, so enqueueing again after a crash creates no duplicate.

A merge task is also called a *landing*, and the original task and each follow-up are *rounds*. A task's
`brief` is its input. A *call* is the task of an agent that works for a workflow.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from tessera.changes import chains, competing_attempts, names
from tessera.changes.calls import call_in
from tessera.changes.lookups import Lookups, output_of
from tessera.changes.names import RETURNED, Cause, derived_id
from tessera.changes.problems import agrees_to_replace
from tessera.changes.reviews.verdicts import review_in
from tessera.changes.rounds import addressing
from tessera.changes.stored import Refused
from tessera.core.errors import Forbidden, InvalidState, ScopeDenied, TesseraError
from tessera.core.limits import PAGE_MAX, PRIORITY_MAX, TITLE_CHARS_MAX
from tessera.core.names import CALL_KIND, LANDING_KIND, LAPSED, TEAM_QUEUE
from tessera.core.paging import all_items
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle.work import Returned, returned_in, split_brief, stored_output, title_of
from tessera.library import Tessera
from tessera.models import FoundTask
from tessera.queue.models import Lease, Question, TaskView

if TYPE_CHECKING:
    from tessera.repository.git.command import Git
    from tessera.worker import Context

KIND: Final = LANDING_KIND
TITLE_PREFIX: Final = "Land: "
UNCHANGED: Final = "unchanged"  # a key in the brief of a landing that has no work
QUEUE_SUFFIX: Final = names.LANDING_QUEUE_SUFFIX
original_id = names.original_id
TITLE_CHARS: Final = 100
ID_CHARS: Final = 10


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
    change = call_in(store.task(task_id).brief).change if queue == TEAM_QUEUE else None
    addressed: dict[str, Any] = {"recipient": change.lander} if change else {}
    store.enqueue(
        queue=queue_for(queue),
        kind=KIND,
        brief={"task": task_id, "alone": list(locks)},
        task_id=landing_id(task_id),
        depends_on=[task_id],
        title=f"{TITLE_PREFIX}{title}"[:TITLE_CHARS_MAX],
        **addressed,
    )


def enqueue_tick(store: Tessera, queue: str, task_id: str, title: str, base: str) -> None:
    """Enqueue a task that marks `task_id` as done in the Markdown plan that it came from.

    Use this if `task_id` changed no files and needs no acceptance. `base` is the commit from which its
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
    # Other branches wait for the repair of a conflict, so it goes before tasks that have not started.
    is_first_conflict = returned.cause == Cause.CONFLICT and returned.causes.count(Cause.CONFLICT) == 1
    return store.enqueue(
        queue=task.queue,
        kind=task.kind,
        effect_class=task.effect_class,
        priority=min(task.priority + (1 if is_first_conflict else 0), PRIORITY_MAX),
        brief={**brief, RETURNED: msgspec.json.decode(msgspec.json.encode(returned))},
        task_id=derived_id(f"again{returned.times}", returned.task),
        title=title,
        alone=list(locks),
        **addressing(task, output_of(store, task.task_id)),
    )


def pass_on_cancellation(context: Context, round_id: str) -> None:
    """Cancel the round that a landing has just enqueued, if that landing was cancelled in the meantime."""
    landing = context.store.task(context.lease.task_id)
    if landing.state == "cancelled" and landing.cancel_reason != names.CONTINUED.format(round_id):
        with suppress(InvalidState):  # the user's command has already found it
            context.store.cancel(round_id, landing.cancel_reason or "")


def chain_of(store: Tessera, task_id: str) -> chains.Chain[TaskView] | None:
    """Follow an agent's task to its newest round. Return None if it was removed or cannot be read."""
    return chains.follow(_records(store), task_id)


def needed_chain(store: Tessera, task_id: str) -> chains.Chain[TaskView] | None:
    """Follow a dependency. For a competing attempt, this leads to the one that has landed or still may."""
    chain = chain_of(store, task_id)
    return chain and competing_attempts.for_dependents(store, chain)


def _records(store: Tessera) -> Lookups:
    return Lookups(
        lambda name, follow: store.task(name, follow=follow), lambda name: stored_output(store, name)
    )


def landing_id(task_id: str) -> str:
    """Return the id of the task that merges the branch of `task_id`, such as `land:ID`."""
    return derived_id("land", task_id)


def attempts_of(task: TaskView) -> list[str]:
    """Return the ids of the original task and its follow-up tasks, in order, ending with `task`.

    A follow-up task is created each time the work is returned to an agent for changes.
    """
    returned = returned_in(task.brief)
    if returned is None or not returned.task:
        return [task.task_id]
    earlier = [derived_id(f"again{number}", returned.task) for number in range(1, returned.times)]
    return [returned.task, *earlier, task.task_id]


def lineage_of(store: Tessera, task: TaskView) -> list[TaskView]:
    """Return `task` and the earlier tasks that worked on the same change.

    These are the calls that it follows up, the user's original task, each task created to fix its branch,
    and any retries of those tasks. Tasks that are no longer stored are skipped.
    """
    task_ids = [*call_in(task.brief).earlier, *attempts_of(task)]
    return [member for lineage in map(_records(store).lineage, task_ids) for member in lineage]


def cancelled_prerequisites(store: Tessera, task: TaskView) -> list[TaskView]:
    """Return the dependencies and subtasks of `task` that had their merge cancelled or rejected.

    Indirect dependencies and subtasks are included.
    """
    cancelled = []
    to_visit = lineage_of(store, task)
    seen = set[str]()
    while to_visit:
        dependent = to_visit.pop()
        for task_id in sorted({*dependent.depends_on, *dependent.children} - seen):
            seen.add(task_id)
            chain = chain_of(store, task_id)
            if chain and chain.landings and chain.status is not chains.Status.LANDED:
                to_visit += chain.tasks
                if chain.status is chains.Status.CANCELLED or (
                    isinstance(chain.outcome, Refused)
                    and review_in(store.handover(chain.last.task_id).checkpoint)
                ):
                    cancelled += chain.tasks
    return cancelled


def is_held(context: Context) -> bool:
    """Ask the store whether this worker still holds its lease. Reclaim one that lapsed in a pause."""
    task = context.store.task(context.lease.task_id)
    if task.state == "leased" and task.attempts == context.lease.attempts:
        return True
    return task.last_error == LAPSED and context.held_lease.reclaim(context.store)


def tasks_in(store: Tessera, queue: str, state: str) -> Iterator[TaskView]:
    """Yield all tasks in `queue` that have the given `state`, oldest first."""
    return all_items(store.tasks, queue, state, limit=PAGE_MAX)


def find_all(store: Tessera, queue: str, **filters: Any) -> Iterator[FoundTask]:
    """Yield all tasks of a queue that match the filters of `find_tasks`, oldest first."""
    return all_items(store.find_tasks, queue=queue, sort="oldest", limit=PAGE_MAX, **filters)


def with_id(title: str, task: TaskView | Lease) -> str:
    """Add the start of the task's id to the title of a workflow's call, since many calls share a title."""
    short_id = original_id(task.task_id)[:ID_CHARS]
    return f"{title} [{short_id}]" if task.kind == CALL_KIND else title


def read_title(store: Tessera, task_id: str) -> str:
    """Return a task's short title, or its id if it has none.

    For a merge task, return the title of the task whose branch it merges.
    """
    with suppress(TesseraError):
        for task in store.find_tasks(id_prefix=task_id, limit=1).tasks:
            title = task.title.removeprefix(TITLE_PREFIX if task.kind == KIND else "")
            return shortened(title_of(title, store.task(task_id).brief) or task_id, TITLE_CHARS)
    return task_id


def leased_title(context: Context) -> str:
    """Return the title of the task that is running, or its id if it has none."""
    return title_of(context.handover.title, context.lease.brief) or context.lease.task_id


def replaceable_files(context: Context, git: Git, before: str, after: str) -> list[str]:
    """Return the files between two commits if the user lets them lose content that git does not see."""
    is_agreed = any(map(agrees_to_replace, own_questions(context)))
    return git.changed_files(before, after) if is_agreed else []


def own_questions(context: Context, purpose: str | None = None) -> list[Question]:
    """Return the questions that the running task has asked, optionally only those for one `purpose`.

    Its handover also has those of the task from which it was requeued.
    """
    return [
        question
        for question in context.handover.questions
        if question.task_id == context.lease.task_id and purpose in (None, question.purpose)
    ]
