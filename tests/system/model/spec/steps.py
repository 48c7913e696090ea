"""Durable steps and their blobs."""

from __future__ import annotations

import hashlib
from typing import Any

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import SECOND, Job, Refused, wire_time
from tests.system.model.spec.state import Model, operation

MODEL = "of-a-step"  # no other model job has this model
BLOB_LIFETIME = 3_600 * SECOND  # unless a step uses the blob


@operation
def put_step_blob(model: Model, task_id: str, fencing_token: int, data: bytes) -> str:
    task, _ = model.live_lease(task_id, fencing_token)
    digest = hashlib.sha256(data).hexdigest()
    task.unused_blobs[digest] = data, model.now + BLOB_LIFETIME
    return digest


@operation
def record_steps(model: Model, task_id: str, fencing_token: int, steps: list[dict[str, Any]]) -> Fields:
    task, _ = model.live_lease(task_id, fencing_token)
    new: dict[str, dict[str, Any]] = {}
    existing = []
    for step in steps:
        if step["key"] in task.steps or step["key"] in new:
            existing.append(step["key"])
        else:
            new[step["key"]] = step
    unused = {digest for step in new.values() for digest in step.get("blobs", ())} - task.step_blobs.keys()
    if not unused <= task.unused_blobs.keys():
        raise Refused("invalid_request")
    if model.observed.error and any(task.unused_blobs[digest][1] <= model.now for digest in unused):
        raise Refused("invalid_request")  # the store may have deleted the blob
    task.step_blobs |= {digest: task.unused_blobs.pop(digest)[0] for digest in unused}
    job_ids = (job_id for job_id in model.observed.job_ids if job_id not in model.jobs)
    recorded = {"attempt": task.attempts, "recorded_at": wire_time(model.now), "inherited": False}
    for key, step in new.items():
        task.steps[key] = {"output": None, "blobs": [], "cost_usd": None} | step | recorded
        if "cost_usd" in step:
            job = Job(task, fencing_token, step["model"], status="completed", cost_usd=step["cost_usd"])
            model.jobs[next(job_ids, f"job-of-{key}")] = job
            model.step_costs += step["cost_usd"]
            task.charge(step["cost_usd"])
    model.reach("a step is recorded twice", existing)
    return Fields(existing=existing)
