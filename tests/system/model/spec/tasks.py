"""Queues, enqueue, unique keys, resume and cancel."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import Budget, Refused, Task, UniqueKey, after
from tests.system.model.spec.state import Model, operation
from tests.system.model.spec.views import task_view

QUEUE_DEFAULTS = {
    "heartbeat_seconds": 60, "miss_limit": 3, "lease_seconds": 600, "max_attempts": 3,
    "backoff_base_seconds": 30, "backoff_cap_seconds": 900, "weight": 1, "paused": False,
}  # fmt: skip
PINNABLE = ("heartbeat_seconds", "miss_limit", "lease_seconds", "max_attempts", "backoff_base_seconds")


@operation
def define_queue(model: Model, name: str, **settings: Any) -> dict[str, Any]:
    model.queue_events.append(("queue_defined", name))
    return _configure(model, name, model.queues.get(name, QUEUE_DEFAULTS), settings)


@operation
def pause_queue(model: Model, name: str) -> dict[str, Any]:
    return _configure(model, name, model.queue(name), {"paused": True})


@operation
def resume_queue(model: Model, name: str) -> dict[str, Any]:
    return _configure(model, name, model.queue(name), {"paused": False})


def _configure(model: Model, name: str, before: dict[str, Any], settings: dict[str, Any]) -> dict[str, Any]:
    config = model.queues[name] = before | settings
    explicit = {*config.pop("pinned", ()), *settings}
    if pinned := [each for each in PINNABLE if each in explicit and config[each] == QUEUE_DEFAULTS[each]]:
        config["pinned"] = pinned
    if config["paused"] != before["paused"]:
        model.queue_events.append(("queue_paused" if config["paused"] else "queue_resumed", name))
    return {"name": name, **config}


@operation
def enqueue(model: Model, **spec: Any) -> str:
    return add_task(model, spec, model.observed.result).task_id


@operation
def enqueue_batch(model: Model, tasks: list[dict[str, Any]]) -> list[str]:
    briefs: dict[str, Any] = {}
    for spec in tasks:
        if "task_id" in spec and briefs.setdefault(spec["task_id"], spec["brief"]) != spec["brief"]:
            raise Refused("invalid_request")
    if model.observed.error:  # all or nothing: an error must leave the model unchanged
        model = deepcopy(model, {id(model.observed): model.observed})
    ids = model.observed.result or [f"new-{index}" for index in range(len(tasks))]
    aliases: dict[str | None, str] = {}  # a given id -> the task that stands for it
    added = []
    for spec, generated_id in zip(tasks, ids, strict=True):
        depends_on = [aliases.get(task_id, task_id) for task_id in spec.get("depends_on", [])]
        added.append(add_task(model, spec | {"depends_on": depends_on}, generated_id).task_id)
        aliases[spec.get("task_id")] = added[-1]
    return added


def add_task(model: Model, spec: dict[str, Any], generated_id: str) -> Task:
    """Enqueue a task, or return the one that already has its id or unique key."""
    queue = spec["queue"]
    task_id = spec.get("task_id")
    model.queue(queue)
    if known := model.tasks.get(task_id) or model.removed.get(task_id):
        if queue != known.queue and queue not in known.former_queues:
            raise Refused("idempotency_conflict")
        model.reach("the id of a removed task is enqueued", task_id in model.removed)
        return known
    if "unique_key" in spec and (holder := model.key_holder(queue, spec["unique_key"])):
        model.reach("a unique key deduplicates")
        model.reach("a requeued task holds its unique key", holder.requeued_from)
        return holder
    dependencies = list(
        {_dependency(model, model.task(task_id)): None for task_id in spec.get("depends_on", [])}
    )
    task = model.create(
        "enqueued",
        task_id or generated_id,
        dependencies=dependencies,
        uses=tuple(spec.get("uses", ())),
        alone=tuple(spec.get("alone", ())),
        **{
            name: spec[name]
            for name in ("queue", "kind", "brief", "effect_class", "priority", "title")
            if name in spec
        },
    )
    if "budget_usd" in spec:
        task.budget = Budget(spec["budget_usd"], spec["budget_usd"])
    if "unique_key" in spec:
        until_claimed = spec.get("unique_until") == "claimed"
        task.unique = UniqueKey(spec["unique_key"], until_claimed, spec.get("unique_seconds", 0))
    if spec.get("cancel_after_seconds"):
        task.cancel_at = after(model.now, spec["cancel_after_seconds"])
    model.make_ready(task, after(model.now, spec.get("delay_seconds", 0)))
    return task


def _dependency(model: Model, named: Task) -> Task:
    """Return the task that an id in `depends_on` resolves to."""
    newest = model.newest_not_cancelled(named)
    return newest if named.failed and newest and newest.serial > named.serial else named


@operation
def cancel(model: Model, task_id: str, reason: str) -> Fields:
    task = model.task(task_id)
    if task.ended:
        raise Refused("invalid_state")
    model.cancel(task, reason)
    model.unblock()
    return task_view(task, model.now)


@operation
def resume(model: Model, task_id: str, input: Any, park: int | None = None) -> Fields:
    task = model.task(task_id)
    if not task.parked or park not in (None, task.parks):
        raise Refused("invalid_state")
    if task.resume_at and task.resume_at <= model.now:
        model.expire([task])
        raise Refused("invalid_state")
    for question in model.questions:
        if question.task is task and question.park == task.parks:
            question.answer = input
            question.answered_at = model.now
    model.resume(task, input, "resumed")
    return task_view(task, model.now)
