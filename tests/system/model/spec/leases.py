"""Operations of a lease holder: heartbeat, submit, split, park and release."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tests.system.model.expect import Fields
from tests.system.model.spec.claims import chained_claim, new_lease, next_deadline
from tests.system.model.spec.entities import EFFECT_CLASSES, Question, Refused, Result, after
from tests.system.model.spec.limits import pause_after_release
from tests.system.model.spec.state import Model, operation
from tests.system.model.spec.views import lease_view, receipt_view, task_view

DEPTH_MAX = 4


@operation
def heartbeat(
    model: Model, task_id: str, fencing_token: int, checkpoint: Any = None, renew: bool = False
) -> Fields:
    task = model.tasks.get(task_id)
    if renew and task and task.lease and task.lease.replaced_token == fencing_token:
        fencing_token, renew = task.token, False  # a repeated renewal is a heartbeat of the new lease
    task, lease = model.live_lease(task_id, fencing_token)
    if checkpoint is not None:
        task.checkpoint = checkpoint
    if renew:
        task.token += 1
        task.lease = new_lease(model, task, lease.worker, lease.claim_key)
        task.lease.claimed_at = lease.claimed_at
        task.lease.replaced_token = fencing_token
        for job in model.jobs.values():
            if job.task is task and job.token == fencing_token and job.status in ("queued", "in_progress"):
                job.token = task.token
    else:
        lease.expires_at = next_deadline(model, task, lease.hard_expires_at)
    model.log("renewed" if renew else "heartbeat", task)
    return lease_view(task, model.queues[task.queue]["heartbeat_seconds"], with_inputs=False)


@operation
def submit(
    model: Model,
    task_id: str,
    fencing_token: int,
    output: Any,
    idempotency_key: str,
    ok: bool = True,
    error: str | None = None,
) -> Fields:
    if task_id not in model.removed:
        model.task(task_id)
    if first := model.results.get(idempotency_key):
        if first.task_id != task_id:
            raise Refused("idempotency_conflict")
        model.reach("a submit is replayed")
        model.reach("a submit of a removed task is replayed", task_id in model.removed)
        return receipt_view(first, replayed=True)
    model.note_stop(task_id, fencing_token)
    task, lease = model.live_lease(task_id, fencing_token)
    model.log("submitted", task)
    if ok:
        model.end(task, "done")
    else:
        model.fail(task, error)
    result = Result(
        idempotency_key, task_id, fencing_token, lease.worker, ok, output, error, model.now, task.state
    )
    model.results[idempotency_key] = result
    task.results.append(result)
    model.unblock()
    return receipt_view(result, replayed=False)


@operation
def submit_batch(model: Model, submits: list[dict[str, Any]]) -> list[Fields]:
    return _each(submit, model, submits)


@operation
def submit_and_claim(model: Model, submits: list[dict[str, Any]], **claim: Any) -> Fields:
    return Fields(results=submit_batch(model, submits), **chained_claim(model, **claim))


@operation
def heartbeat_batch(model: Model, heartbeats: list[dict[str, Any]]) -> list[Fields]:
    return _each(heartbeat, model, heartbeats)


def _each(single: Callable[..., Fields], model: Model, items: list[dict[str, Any]]) -> list[Fields]:
    results = []
    for item in items:
        try:
            results.append(single(model, **item))
        except Refused as error:
            results.append(Fields(code=error.args[0]))
    return results


@operation
def split(model: Model, task_id: str, fencing_token: int, children: list[dict[str, Any]]) -> list[str]:
    given_ids = [child["task_id"] for child in children if "task_id" in child]
    if len(set(given_ids)) < len(given_ids) or any(
        not 0 <= earlier < index for index, child in enumerate(children) for earlier in child.get("after", [])
    ):
        raise Refused("invalid_request")
    parent, _ = model.live_lease(task_id, fencing_token)
    model.reach("a split exceeds the maximum depth", parent.depth >= DEPTH_MAX)
    errors = set()
    if parent.depth >= DEPTH_MAX or any(
        task_id in model.tasks or task_id in model.removed for task_id in given_ids
    ):
        errors.add("invalid_request")
    for child in children:
        if child.get("queue", parent.queue) not in model.queues:
            errors.add("not_found")
        if EFFECT_CLASSES.index(child.get("effect_class", "read")) > EFFECT_CLASSES.index(
            parent.effect_class
        ):
            errors.add("scope_denied")
    if errors:
        raise Refused(*sorted(errors))
    created = []
    for child, generated_id in zip(children, model.observed.result or range(len(children)), strict=True):
        resources = child if "uses" in child or "alone" in child else vars(parent)
        task = model.create(
            "enqueued",
            child.get("task_id", generated_id),
            brief=child["brief"],
            budget=parent.budget,
            uses=tuple(resources.get("uses", ())),
            alone=tuple(resources.get("alone", ())),
            dependencies=[created[index] for index in set(child.get("after", []))],
            **{
                name: child.get(name, getattr(parent, name))
                for name in ("queue", "kind", "effect_class", "priority")
            },
        )
        model.adopt(parent, task)
        model.make_ready(task)
        created.append(task)
    model.log("split", parent)
    model.make_ready(parent)
    return [task.task_id for task in created]


@operation
def fan_out(model: Model, task_id: str, fencing_token: int, children: list[dict[str, Any]]) -> list[str]:
    return split(model, task_id, fencing_token, children)


@operation
def park(
    model: Model, task_id: str, fencing_token: int, reason: str, resume_within: float | None = None
) -> Fields:
    task, _ = model.live_lease(task_id, fencing_token)
    model.log("parked", task)
    model.stop_jobs(task)
    task.state = "waiting"
    task.wait_reason = "input"
    task.lease = None
    task.park_reason = reason
    task.parks += 1
    task.resume_at = None if resume_within is None else after(model.now, resume_within)
    model.questions.append(Question(model.observed.question_id, task, reason, fencing_token, task.parks))
    return task_view(task, model.now)


@operation
def release(
    model: Model, task_id: str, fencing_token: int, delay_seconds: float = 0, pause_seconds: float = 0
) -> Fields:
    model.note_stop(task_id, fencing_token)
    task, _ = model.live_lease(task_id, fencing_token)
    model.log("released", task)
    model.stop_jobs(task)
    model.make_ready(task, after(model.now, delay_seconds))
    if pause_seconds:
        pause_after_release(model, task, pause_seconds)
    return task_view(task, model.now)
