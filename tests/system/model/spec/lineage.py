"""Requeue: a successor takes the place of a dead or cancelled task in its workflow."""

from __future__ import annotations

from tests.system.model.expect import Fields, Including
from tests.system.model.spec.entities import Change, Refused, Task
from tests.system.model.spec.state import Model, operation


@operation
def requeue(model: Model, task_id: str, from_scratch: bool = False, downstream: bool = False) -> str:
    task = model.task(task_id)
    if task.state != "dead":
        raise Refused("invalid_state")
    current = model.current(task)
    continues = not current.ended or (downstream and current.state == "done")
    restarted = [current] if from_scratch else []
    sources, refused = _select(model, [] if continues else [current], [task], restarted, downstream)
    if refused:
        raise Refused("invalid_state")
    return _requeue(model, sources, restarted).get(current, current).task_id


@operation
def requeue_tasks(
    model: Model,
    task_ids: list[str],
    from_scratch: bool = False,
    downstream: bool = False,
) -> Fields:
    requeued = requeue_many(model, task_ids, from_scratch, downstream)
    model.changes[(model.observed.result or {}).get("change_id")] = Change(model.now, requeued=requeued)
    return Fields(requeued=requeued, passed_over=Including(set(task_ids) - set(requeued)))


def requeue_many(
    model: Model, task_ids: list[str], from_scratch: bool = False, downstream: bool = False
) -> dict[str, str]:
    """Requeue tasks together, and return the successors' ids by the ids of the requeued tasks."""
    named = [
        model.tasks[task_id] for task_id in task_ids if task_id in model.tasks and model.tasks[task_id].failed
    ]
    newest_first = sorted(named, key=lambda task: -task.serial)
    names = {model.current(task): task for task in newest_first if not is_superseded(model, task)}
    restarted = list(names) if from_scratch else []  # not the tasks downstream
    sources, _ = _select(model, list(names), named, restarted, downstream)
    unlisted = {child for source in sources for child in _cancelled_with(model, source)}
    labels = {model.current(task): task for task in open_failures(model)} | names
    successors = _requeue(model, sources, restarted)
    return {
        labels.get(old, old).task_id: new.task_id
        for old, new in successors.items()
        if old in names or old not in unlisted
    }


def is_superseded(model: Model, task: Task) -> bool:
    """Return True if a later task of the lineage, other than a cancelled one, took over the work."""
    return any(member.serial > task.serial and member.state != "cancelled" for member in model.lineage(task))


def open_failures(model: Model) -> list[Task]:
    """Return the dead tasks that still need attention."""
    dead = [task for task in model.tasks.values() if task.state == "dead"]
    return [task for task in dead if not task.dismissed and not is_superseded(model, task)]


def _can_requeue(model: Model, source: Task, from_scratch: bool, together: list[Task]) -> bool:
    inputs = source.dependencies if from_scratch else source.prerequisites
    lost = source.lost - {"child"} if from_scratch else source.lost
    if lost or any(other.success and other.success.emptied for other in _follow_failed(model, inputs)):
        model.reach("a requeue is refused because retention removed an input")
        return False
    if source.unique:
        rivals = [(other.queue, other.unique.key) for other in together if other.unique]
        if model.key_holder(source.queue, source.unique.key) or (source.queue, source.unique.key) in rivals:
            model.reach("a requeue is refused because the unique key is taken")
            return False
    return not source.damaged


def _follow_failed(model: Model, tasks: list[Task]) -> list[Task]:
    return list(dict.fromkeys(model.current(task) if task.failed else task for task in tasks))


def _requeue(model: Model, sources: list[Task], restarted: list[Task]) -> dict[Task, Task]:
    ids = {view["requeued_from"]: task_id for task_id, view in model.observed.tasks.items()}
    order = {task_id: index for index, task_id in enumerate(model.observed.tasks)}
    sources.sort(key=lambda source: order.get(ids.get(source.task_id), 0))
    ready = [task for task in model.tasks.values() if _may_wait_again(task)]
    waiting = [task for task in model.tasks.values() if task.state == "waiting"] + ready
    successors = {
        source: _successor(model, source, ids.get(source.task_id, f"successor-of-{source.task_id}"))
        for source in sources
    }
    for source, task in sorted(successors.items(), key=lambda pair: pair[0].lineage):  # parents first
        for other in waiting:
            _replace(model, other, task)
        task.dependencies = _follow_failed(model, source.dependencies)
        from_scratch = source in restarted
        if not from_scratch:
            task.inputs = list(source.inputs)
            task.parks = len(source.inputs) if source.suspended_in is None else source.parks
            task.suspended_in = None if source.suspended_in is None else -1
            task.checkpoint = source.checkpoint
            task.steps = {key: step | {"inherited": True} for key, step in source.steps.items()}
            task.step_blobs = dict(source.step_blobs)
            model.reach("a requeued task receives steps with blobs", source.step_blobs)
            for child in _follow_failed(model, source.children):
                if child in successors.values():
                    model.adopt(task, child)
                    model.reach("a parent and its child are requeued together")
                else:
                    task.all_children.append(child)
        model.reach("a task with steps is requeued from scratch", from_scratch and source.steps)
        model.reach("a parent is requeued from scratch", from_scratch and source.children)
        model.make_ready(task, task.not_before)
    for task in ready:
        if task.pending_children or task.pending_deps:
            model.log("held_back", task)
            model.make_ready(task, task.not_before)
    return successors


def _may_wait_again(task: Task) -> bool:
    has_suspended = task.suspended_in is not None and (task.attempts or task.suspended_in == 0)
    return task.state == "ready" and not has_suspended


def _select(
    model: Model, candidates: list[Task], named: list[Task], restarted: list[Task], downstream: bool
) -> tuple[list[Task], list[Task]]:
    """Return the tasks that get a successor and those that are refused one.

    The candidates bring in the children that were cancelled with them and, if asked, the failures downstream.
    """
    sources: list[Task] = []
    refused: list[Task] = []
    requeued = {view["requeued_from"] for view in model.observed.tasks.values()}
    continued = [task for task in named if not model.current(task).ended or is_superseded(model, task)]
    while True:
        # Of two tasks with one unique key, the store picks the one that is requeued.
        for task in sorted(dict.fromkeys(candidates), key=lambda task: task.task_id not in requeued):
            (sources if _can_requeue(model, task, task in restarted, sources) else refused).append(task)
        lineages = {task.lineage for task in (*continued, *sources)}
        failures = [
            model.current(task)
            for task in (open_failures(model) if downstream else [])
            if any(
                prerequisite.failed and prerequisite.lineage in lineages
                for prerequisite in task.prerequisites
            )
        ]
        children = [
            member for task in sources if task not in restarted for member in _cancelled_with(model, task)
        ]
        candidates = [task for task in (*children, *failures) if task not in (*sources, *refused)]
        model.reach("a downstream failure is requeued", set(candidates) & set(failures))
        if not candidates:
            return sources, refused


def _cancelled_with(model: Model, task: Task) -> list[Task]:
    return [
        child
        for child in task.children
        if (child.state, child.ended_at, child.cancel_reason)
        == (task.state, task.ended_at, task.cancel_reason)
        and child.state == "cancelled"
        and model.current(child) is child
    ]


def _successor(model: Model, source: Task, task_id: str) -> Task:
    copied = ("queue", "kind", "brief", "effect_class", "priority", "title", "uses", "alone", "unique")
    task = model.create(
        "requeued", task_id, requeued_from=source, **{name: getattr(source, name) for name in copied}
    )
    task.scheduled = source.scheduled
    task.budget = source.budget
    task.messages, source.messages = source.messages, []
    if source.state == "cancelled":
        task.not_before = None if source.suspended_in == source.attempts else source.not_before
        task.cancel_at = source.cancel_at if source.cancel_at and source.cancel_at > model.now else None
    if source.unique:
        model.reach(
            "a requeued task regains a key that another task had",
            any(
                other.unique
                and other.unique.key == source.unique.key
                and source.serial < other.serial < task.serial
                for other in model.tasks_in(source.queue)
            ),
        )
    return task


def _replace(model: Model, waiting: Task, successor: Task) -> None:
    """Put a successor in the place of a failed child or dependency of a waiting task."""
    replaced = [
        prerequisite
        for prerequisite in waiting.prerequisites
        if prerequisite.failed and prerequisite.lineage == successor.lineage
    ]
    if any(child in replaced for child in waiting.children):
        model.adopt(waiting, successor)
        waiting.wait_reason = "input" if waiting.parked else "children"
        model.reach("a requeued child replaces a failed one")
    if any(dependency in replaced for dependency in waiting.dependencies):
        waiting.dependencies = [
            *(dependency for dependency in waiting.dependencies if dependency not in replaced),
            successor,
        ]
        model.reach("a requeued dependency replaces a failed one")
