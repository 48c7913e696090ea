"""Claims. The store picks the tasks; the model checks that each pick is allowed and that none is missing."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import product
from typing import Any

from tests.system.model.expect import Fields, OneOf, require
from tests.system.model.spec import applications, limits
from tests.system.model.spec.entities import EFFECT_CLASSES, KINDS, SECOND, Lease, Task, after
from tests.system.model.spec.handover import handover_view
from tests.system.model.spec.schedules import process_slots
from tests.system.model.spec.state import Model, operation
from tests.system.model.spec.views import lease_view

RETRY_AFTER_SECONDS_MAX = 30


@dataclass
class Request:
    queue: str | list[str]
    worker: str
    kinds: list[str] | None = None
    effect_classes: list[str] | None = None
    idempotency_key: str | None = None
    handover: bool = False

    @property
    def queues(self) -> list[str]:
        return [self.queue] if isinstance(self.queue, str) else self.queue


@operation
def claim(model: Model, **arguments: Any) -> Fields:
    request = Request(**arguments)
    result = model.observed.result or {}
    leases = _claim(model, request, 1, [result] if "task_id" in result else [])
    return leases[0] if leases else _empty(model, request)


@operation
def claim_batch(model: Model, limit: int, **arguments: Any) -> Fields:
    request = Request(**arguments)
    leases = _claim(model, request, limit, (model.observed.result or {}).get("leases", []))
    return Fields(leases=leases) if leases else _empty(model, request)


def chained_claim(model: Model, limit: int, **arguments: Any) -> dict[str, Any]:
    """Check the claim of a `submit_and_claim`, which the store may decline with a retry time of 0."""
    request = Request(**arguments)
    result = model.observed.result
    if not (result["leases"] or result["retry_after_seconds"]):
        return {}
    if _leased_under_key(model, request) and not any(e["type"] == "claimed" for e in model.observed.events):
        picked = [model.tasks[lease["task_id"]] for lease in result["leases"]]  # overdue work stays undone
        require(set(picked) <= set(_leased_under_key(model, request)), "a repeat returns its leases", picked)
        return {"leases": [_view(model, task, request) for task in picked]}
    return {"leases": _claim(model, request, limit, result["leases"])}


def _claim(model: Model, request: Request, limit: int, granted: list[dict[str, Any]]) -> list[Fields]:
    for queue in request.queues:
        model.queue(queue)
    for queue in request.queues:
        model.expire(model.tasks_in(queue))
        process_slots(model, queue)
    picked = [model.tasks.get(lease["task_id"]) for lease in granted]
    require(None not in picked, "a claim returns an existing task", granted)
    if repeated := _leased_under_key(model, request):
        model.reach("a claim is replayed")
        allowed = len(picked) >= min(limit, len(repeated)) and set(picked) <= set(repeated)
        require(allowed, "a repeated claim returns its live leases", f"{picked}, expected {repeated}")
        return [_view(model, task, request) for task in picked]
    _note_demand(model, request)
    dead_lettered = _dead_letter_damaged(model)
    applications.suspend_over_budget(model)
    for task in picked:
        require(not applications.lacks_budget(task), "no task starts beyond its budget", task)
        candidates = _candidates(model, request)
        require(task in candidates, "a claim returns a ready task that matches", task)
        blocker = limits.blocker(model, task, possible=False)
        require(blocker is None, f"no task starts despite {blocker}", task)
        if not (dead_lettered and limit > 1):  # a dead letter can unblock a task in the middle of a batch
            skipped = _must_start(model, [other for other in candidates if _goes_before(other, task)])
            require(not skipped, "claims keep their order", f"{task} before {skipped}")
        _start(model, task, request)
    if len(picked) < limit:
        left = _must_start(model, _candidates(model, request))
        if picked:  # a batch may leave tasks with resources to the next claim
            left = [task for task in left if not _group(task)]
        require(not left, "a claim returns a task if one may start", left)
    return [_view(model, task, request) for task in picked]


def _leased_under_key(model: Model, request: Request) -> list[Task]:
    if request.idempotency_key is None:
        return []
    tasks = [task for queue in request.queues for task in model.tasks_in(queue)]
    return [task for task in tasks if task.lease and task.lease.claim_key == request.idempotency_key]


def _note_demand(model: Model, request: Request) -> None:
    """Remember which tasks have a worker, because only those reserve their locks."""
    kinds = request.kinds or KINDS
    for lane in product(request.queues, kinds, request.effect_classes or EFFECT_CLASSES):
        model.last_claims[lane] = model.now
    for task in _candidates(model, request):
        task.wanted_at = model.now


def _dead_letter_damaged(model: Model) -> bool:
    """End the tasks whose damaged brief this claim found."""
    logged = [
        model.tasks[entry["task_id"]] for entry in model.observed.events if entry["type"] == "dead_lettered"
    ]
    found = [task for task in logged if task.damaged and not task.ended]
    for task in found:
        require(task.state == "ready", "only a ready task is dead-lettered for damage", task)
        task.last_error = "the stored brief does not match its hash"
        model.log("dead_lettered", task)
        model.end(task, "dead")
        model.unblock()
        model.reach("a damaged brief ends its task")
    return bool(found)


def _candidates(model: Model, request: Request) -> list[Task]:
    return [
        task
        for task in model.tasks.values()
        if task.state == "ready"
        and task.not_before is None
        and task.queue in request.queues
        and not model.queues[task.queue]["paused"]
        and (request.kinds is None or task.kind in request.kinds)
        and (request.effect_classes is None or task.effect_class in request.effect_classes)
    ]


def _must_start(model: Model, tasks: list[Task]) -> list[Task]:
    blockers = {task: limits.blocker(model, task, possible=True) for task in tasks}
    for blocker in blockers.values():
        model.reach(f"{blocker} holds a task back", blocker)
    return [task for task in tasks if blockers[task] is None]


def _goes_before(first: Task, second: Task) -> bool:
    """Return True if `first` must be claimed first. At equal priority, resource groups take turns."""
    if first.queue != second.queue:
        return False
    if first.priority != second.priority:
        return first.priority > second.priority
    return _group(first) == _group(second) and first.rank < second.rank


def _group(task: Task) -> object:
    if not (task.uses or task.alone):
        return None
    return task.kind, task.effect_class, set(task.uses), set(task.alone)


def _start(model: Model, task: Task, request: Request) -> None:
    require(not task.damaged, "a damaged brief is never leased", task)
    task.state = "leased"
    task.attempts += 1
    task.token += 1
    for edit in task.edits:  # an earlier delay is over, so an undo has none to restore
        edit.previous.pop("not_before", None)
    task.lease = new_lease(model, task, request.worker, request.idempotency_key)
    model.starts.append((model.now, limits.scopes(task)))
    model.log("claimed", task)
    if task.requeued_from:
        model.reach("a requeued task receives dependency outputs", any(d.success for d in task.dependencies))
        model.reach(
            "a requeued parent receives its children", any(c.parent is not task for c in task.children)
        )
        model.reach("a requeued task receives resume inputs", task.inputs and task.attempts == 1)
    model.reach("a parent receives a requeued child", any(child.requeued_from for child in task.children))


def new_lease(model: Model, task: Task, worker: str, claim_key: str | None) -> Lease:
    hard_expires_at = after(model.now, model.queues[task.queue]["lease_seconds"])
    hard_expires_at = min(hard_expires_at, task.cancel_at or hard_expires_at)
    return Lease(worker, claim_key, model.now, next_deadline(model, task, hard_expires_at), hard_expires_at)


def next_deadline(model: Model, task: Task, hard_expires_at: int) -> int:
    config = model.queues[task.queue]
    return min(after(model.now, config["heartbeat_seconds"] * config["miss_limit"]), hard_expires_at)


def _view(model: Model, task: Task, request: Request) -> Fields:
    view = lease_view(task, model.queues[task.queue]["heartbeat_seconds"], with_inputs=True)
    if request.handover:
        view["handover"] = handover_view(model, task, on_lease=True)
    return view


def _empty(model: Model, request: Request) -> Fields:
    """Expect a retry time no later than the next timer, and exactly then if only timers matter."""
    tasks = [task for queue in request.queues for task in model.tasks_in(queue) if not task.ended]
    waits = [-((model.now - task.timer) // SECOND) for task in tasks if task.timer]
    seconds = max(1, min([RETRY_AFTER_SECONDS_MAX, *waits]))
    tasks += [task for queue in request.queues for task in model.stopping(queue)]
    if model.schedules or model.limits or model.pauses or any(t.cancel_at or _group(t) for t in tasks):
        return Fields(retry_after_seconds=OneOf(*range(1, seconds + 1)))
    return Fields(retry_after_seconds=seconds)
