"""Retention and reap.

The store decides when to remove something. The model checks that everything removed had expired and was not
needed (safety), and that `remove_expired` leaves nothing that has no reason to stay (progress).
"""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise
from unittest.mock import ANY

from tests.system.model.expect import Fields, require
from tests.system.model.spec.entities import DAY, Refused, Task, after, parse_time
from tests.system.model.spec.schedules import process_slots
from tests.system.model.spec.state import Model, operation

DEFAULT_DAYS = {"transcripts": 30}  # everything else is kept


@operation
def set_retention(model: Model, what: str, name: str, days: float | None) -> Fields:
    names = {store for store, _ in model.records} if what == "records" else model.queues
    if name != "*" and name not in names and days is not None:
        raise Refused("not_found")
    model.retention.pop((what, name), None)
    if days is not None or what in DEFAULT_DAYS:  # for these, None overrides the default
        model.retention[what, name] = days
    return Fields(what=what, name=name, days=days)


@operation
def reap(model: Model) -> object:
    has_deadlines = any(task.cancel_at and not task.ended for task in model.tasks.values())
    expired = model.expire(model.tasks.values())
    for queue in model.queues:
        process_slots(model, queue)
    _apply_removals(model)
    model.reaped_at = model.now
    has_locks = any(task.alone for task in (*model.tasks.values(), *model.removed.values()))  # these expire
    has_other_work = has_deadlines or model.schedules or model.retention or model.pauses or model.limits
    return ANY if has_locks or has_other_work else expired


@operation
def remove_expired(model: Model) -> object:
    groups = _connected(model)
    _apply_removals(model)
    _require_progress(model, groups)
    return ANY


def _expired(model: Model, what: str, name: str | None, since: int) -> bool:
    days = model.retention.get((what, name), model.retention.get((what, "*"), DEFAULT_DAYS.get(what)))
    return days is not None and since + round(days * DAY) <= model.now


def _task_expired(model: Model, task: Task, what: str = "tasks") -> bool:
    return task.ended and _expired(model, what, task.queue, task.ended_at)


def _needed(model: Model) -> dict[Task, Task]:
    """Map each child and dependency that must stay to a task that can still run with it."""
    needed = {}
    for task in model.tasks.values():
        is_open = task.state == "dead" and not task.dismissed and model.current(task) is task
        if not task.ended or (is_open and not _task_expired(model, task)):
            needed |= dict.fromkeys(task.prerequisites, task)
    return needed


def _apply_removals(model: Model) -> None:
    _remove_outputs(model)
    _remove_tasks(model)
    _remove_streams(model)
    _remove_versions(model)
    for event in model.observed.removed_events:
        at = parse_time(event["at"])
        require(_expired(model, "events", event["queue"], at), "only expired events are removed", event)
        model.changes = {name: change for name, change in model.changes.items() if change.at > at}
        model.reach("retention removes events")


def _remove_outputs(model: Model) -> None:
    needed = _needed(model)
    for task in model.tasks.values():
        for result in task.results:
            if result.key in model.observed.emptied and not result.emptied:
                require(_task_expired(model, task, "outputs"), "only expired outputs are removed", task)
                require(
                    not (result.ok and task in needed),
                    "a needed output stays",
                    f"{task} for {needed.get(task)}",
                )
                result.emptied = True
                model.reach("retention removes an output")


def _remove_tasks(model: Model) -> None:
    gone = [task for task in model.tasks.values() if task.task_id not in model.observed.tasks]
    needed = _needed(model)
    for task in gone:
        lineage = model.lineage(task)
        require(_task_expired(model, task), "only expired tasks are removed", task)
        require(task not in needed, "a needed task stays", f"{task} for {needed.get(task)}")
        require(
            all(_task_expired(model, member) for member in lineage),
            "a lineage stays until it has expired",
            lineage,
        )
        require(
            task is not model.newest_not_cancelled(task)
            or all(member in gone for member in lineage[: lineage.index(task)]),
            "the newest task of a lineage is removed last",
            lineage,
        )
        require(not model.holds_key(task), "a task stays while it holds its unique key", task)
        family = [other for other in model.tasks.values() if other.parent is task or other is task.parent]
        require(
            all(member in gone for member in family), "a family is removed together", f"{task} of {family}"
        )
        model.reach("retention removes a family", family)
        model.reach("retention removes a lineage", len(lineage) > 1)
    for task in gone:
        model.removed[task.task_id] = model.tasks.pop(task.task_id)
        task.former_queues.clear()  # its edits are removed with it
    model.notes = [note for note in model.notes if note.task not in gone]
    model.questions = [question for question in model.questions if question.task not in gone]
    model.reach("retention removes steps with blobs", any(task.step_blobs for task in gone))
    model.jobs = {job_id: job for job_id, job in model.jobs.items() if job.task not in gone}
    for task in model.tasks.values():
        task.lost |= {"child" for child in task.children if child in gone}
        task.lost |= {"dependency" for dependency in task.dependencies if dependency in gone}
        task.all_children = [child for child in task.all_children if child not in gone]
        task.dependencies = [dependency for dependency in task.dependencies if dependency not in gone]
        while task.requeued_from in gone:
            task.requeued_from = task.requeued_from.requeued_from
    oldest: dict[int, Task] = {}
    for task in model.tasks.values():  # a lineage stays connected, and starts with its oldest remaining task
        first = oldest.setdefault(task.lineage, task)
        task.lineage = first.serial
        if task is not first:
            task.requeued_from = task.requeued_from or first
    _count_kept(model, needed)


def _count_kept(model: Model, needed: dict[Task, Task]) -> None:
    for task in model.tasks.values():
        if _task_expired(model, task):
            lineage = model.lineage(task)
            model.reach("retention keeps a needed task", task in needed)
            model.reach(
                "retention keeps the successor of a needed dead task",
                task.state == "done"
                and any(member.state == "dead" and member in needed for member in lineage),
            )
            model.reach(
                "retention keeps the notes of a task that was requeued twice",
                task in lineage[:-2] and not lineage[-1].ended and any(n.task is task for n in model.notes),
            )


def expired_streams(model: Model) -> list[Task]:
    """Return the tasks that still have a stream, although their transcripts have expired."""
    tasks = model.tasks.values()
    return [task for task in tasks if task.stream and _task_expired(model, task, "transcripts")]


def _remove_streams(model: Model) -> None:
    for task in model.tasks.values():
        if task.task_id in model.observed.without_transcript:
            require(task in expired_streams(model), "only expired transcripts are removed", task)
            task.stream = []
            model.reach("retention removes a stream")


def _expired_versions(model: Model) -> set[tuple[str, str, int]]:
    return {
        (store, key, version)
        for (store, key), versions in model.records.items()
        for version, successor in pairwise(sorted(versions))
        if _expired(model, "records", store, versions[successor][1])
    }


def _remove_versions(model: Model) -> None:
    gone = model.observed.removed_versions
    require(gone <= _expired_versions(model), "only expired record versions are removed", gone)
    for store, key, version in gone:
        del model.records[store, key][version]


def _require_progress(model: Model, groups: list[set[Task]]) -> None:
    """Require that each group which nothing holds has shrunk. Its rest may go with a later sweep."""
    require(not _expired_versions(model), "expired record versions are removed", _expired_versions(model))
    require(not expired_streams(model), "expired transcripts are removed", expired_streams(model))
    for group in groups:
        if any(task.task_id in model.removed for task in group):
            continue
        key_ends = [after(task.ended_at, task.unique.seconds) for task in group if task.unique]
        if all(_task_expired(model, task) for task in group) and max(key_ends, default=0) <= model.now:
            require(not group, "expired tasks are removed", group)
        if all(_task_expired(model, task, "outputs") and task.state != "dead" for task in group):
            kept = [task for task in group if task.success and not task.success.emptied]
            require(not kept, "expired outputs are removed", kept)


def _connected(model: Model) -> list[set[Task]]:
    """Group the tasks that are linked as parent, child, dependency or successor."""
    groups: dict[Task, set[Task]] = defaultdict(set)
    for task in model.tasks.values():
        linked = [task, *task.all_children, *task.dependencies, task.requeued_from or task]
        merged = set(linked).union(*(groups[other] for other in linked))
        groups.update(dict.fromkeys(merged, merged))
    return list({id(group): group for group in groups.values()}.values())
