"""Model jobs."""

from __future__ import annotations

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import SECOND, Job, Refused
from tests.system.model.spec.state import Model, operation
from tests.system.model.spec.steps import MODEL

SILENCE = 3_600 * SECOND  # a job that was asked to stop ends as incomplete after this long without a report
FINAL = ("completed", "failed", "cancelled", "incomplete")


@operation
def register_job(state: Model, /, task_id: str, fencing_token: int, job_id: str, model: str) -> Fields:
    """Register a job. Here `model` is the library's argument, the name of a language model."""
    if known := state.jobs.get(job_id):
        if (known.task.task_id, known.token, known.model) != (task_id, fencing_token, model):
            raise Refused("idempotency_conflict")
    else:
        task, _ = state.live_lease(task_id, fencing_token)
        state.jobs[job_id] = Job(task, fencing_token, model)
    return job_view(state, job_id)


@operation
def update_job(model: Model, job_id: str, status: str | None = None, cost_usd: float | None = None) -> Fields:
    job = model.jobs.get(job_id)
    if job is None:
        raise Refused("not_found")
    if job.status in FINAL and status not in (None, job.status):
        raise Refused("invalid_state")
    if _abandoned(model, job):
        status = None
    else:
        job.reported_at = model.now
    task = job.task
    cancels_lease = status == "cancelled" != job.status and task.lease and task.token == job.token
    if cancels_lease and model.expire([task]):
        cancels_lease = False
    if status in FINAL or (status and job.status != "cancel_requested"):
        job.status = status
    if cost_usd is not None:
        model.step_costs += cost_usd - job.cost_usd if job.model == MODEL else 0
        task.charge(cost_usd - (job.cost_usd or 0))
        job.cost_usd = cost_usd
    if cancels_lease:
        model.stop_jobs(task)
        model.fail(task, model.observed.tasks[task.task_id]["last_error"] or "an error from the store")
        model.unblock()
        model.reach("a cancelled job fails its task")
    return job_view(model, job_id)


def _abandoned(model: Model, job: Job) -> bool:
    return job.status == "cancel_requested" and job.reported_at + SILENCE <= model.now


def job_view(model: Model, job_id: str) -> Fields:
    job = model.jobs[job_id]
    return Fields(
        job_id=job_id,
        task_id=job.task.task_id,
        fencing_token=job.token,
        model=job.model,
        status="incomplete" if _abandoned(model, job) else job.status,
        cost_usd=job.cost_usd,
    )
