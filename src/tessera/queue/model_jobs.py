"""Track model jobs: the LLM calls that a worker makes while it holds a lease.

The worker makes each call itself, and reports the call's status to Tessera. When the lease ends, Tessera
marks running calls as `cancel_requested`, which tells the worker to stop them.
"""

from __future__ import annotations

from functools import partial

from msgspec import structs

from tessera.access.grants import (
    Caller,
    owns_lease,
    require_queue_access,
    require_task_access,
    sees_workspace,
)
from tessera.core.canonical_json import json_text
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState, NotFound
from tessera.core.limits import SECOND_US, USAGE_BYTES_MAX
from tessera.core.models import optional_document, raw
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.states import CANCEL_REQUESTED, JOB_ENDED, LEASED
from tessera.core.timestamps import rfc3339
from tessera.queue.lifecycle import endings, failures, leases, overdue
from tessera.queue.limits import budgets
from tessera.queue.models import Job, Jobs, KnownJob, ListJobs, RegisterJob, UpdateJob
from tessera.queue.rows import JobRow, TaskRow
from tessera.queue.state import removed_tasks, stored_jobs, tasks
from tessera.queue.state.stored_jobs import tokens_in
from tessera.storage.port import Overdue, Transaction

CANCELLED = "model job cancelled"
# A job that was asked to stop counts as ended after this long without a report. Its worker is presumed gone.
ABANDONED_AFTER_SECONDS = 3_600
# Reported as `incomplete`. Unlike other ended jobs, an abandoned job accepts late reports with any status.
ABANDONED = "abandoned"


def register_job(tx: Transaction, runtime: Runtime, caller: Caller, request: RegisterJob) -> Job:
    """Register a model job: a record of an LLM call that a worker makes under a live lease.

    Registering the same job again has no effect. Reusing a job id with a different task, fencing token or
    model is a conflict.
    """
    task = tasks.get_task(tx, caller, request.task_id, reject_removed=removed_tasks.reject_stale_lease)
    require_task_access(caller, tasks.queue_of(tx, task).name, task.kind)
    existing: JobRow | None = tx.one("job_named", job_id=request.job_id)
    if existing is not None:
        return _same_job(caller, existing, request, tx.now)
    leases.require_live(tx, caller, task, request.fencing_token)
    job = JobRow(
        job=0,  # assigned by the database
        job_id=request.job_id,
        serial=task.serial,
        fencing_token=request.fencing_token,
        key_id=task.key_id,  # the job belongs to the lease holder's key, even if the owner registered it
        model=request.model,
        status="queued",
        usage="{}",
        cost_usd=None,
        created_at=tx.now,
        updated_at=tx.now,
        worker=task.worker,
        task_id=task.task_id,
        queue=task.queue,
    )
    runtime.crash_point("register_job.read")

    tx.save("insert_job", job)
    _note(tx, caller, "job_registered", job, task, job.status)
    runtime.crash_point("register_job.written")
    return _to_model(job, tx.now)


def update_job(tx: Transaction, runtime: Runtime, caller: Caller, request: UpdateJob) -> Job:
    """Report the status, usage or cost of a model job (an LLM call made under a lease).

    A finished job cannot change status. If you report `cancelled` while the lease is still live, the task's
    current attempt fails too.

    When the lease ends, running jobs become `cancel_requested`. The worker should then stop each job and
    report its final status. After an hour without a report, such a job becomes `incomplete`. Its usage and
    cost can still be updated.
    """
    usage = optional_document(request.usage, "usage", USAGE_BYTES_MAX)
    if usage is not None and not usage.startswith("{"):
        raise InvalidRequest("usage: this field must be a JSON object")
    job = _get_job(tx, caller, request.job_id)
    require_queue_access(caller, tasks.queue_of(tx, job).name)
    owns_lease(caller, job.key_id)
    status = _next_status(_status_at(job, tx.now), request.status)
    task: TaskRow = tx.one("task_numbered", serial=job.serial)
    failure = None
    other_jobs: dict[int, int] = {}
    if status == "cancelled" and job.status != status and _is_of_current_lease(job, task):
        _require_unexpired(tx, task)
        failure = failures.plan(tx, runtime, task, CANCELLED)
        other_jobs = stored_jobs.running_beside(tx, job)
    ended = endings.plan(tx, [failure.after] if failure else [])
    runtime.crash_point("update_job.read")

    changes = dict(
        status=status,
        usage=job.usage if usage is None else usage,
        cost_usd=job.cost_usd if request.cost_usd is None else request.cost_usd,
    )
    tx.write("update_job", job_id=job.job_id, read_status=job.status, now=tx.now, **changes)
    added_usd = 0 if request.cost_usd is None else request.cost_usd - (job.cost_usd or 0)
    earlier_tokens = tokens_in(job.usage)
    tokens = earlier_tokens if usage is None else tokens_in(usage)
    unpriced = (tokens if changes["cost_usd"] is None else 0) - (
        earlier_tokens if job.cost_usd is None else 0
    )
    budgets.charge(tx, task, added_usd, tokens - earlier_tokens, unpriced)
    _note(tx, caller, "job_updated", job, task, _public_status(status))
    if failure is not None:
        failures.write(tx, failure, caller.key_id)
        stored_jobs.request_stop(tx, other_jobs, {task.serial: task}, caller.key_id)
        endings.write(tx, ended)
    runtime.crash_point("update_job.written")
    return _to_model(structs.replace(job, updated_at=tx.now, **changes), tx.now)


def jobs(tx: Transaction, runtime: Runtime, caller: Caller, request: ListJobs) -> Jobs:
    """List model jobs (LLM calls made under a lease), oldest first.

    The list covers one task, or every queue that the caller can access.
    """
    serial = None
    queues = tasks.accessible_queue_filter(tx, caller)
    if request.task_id is not None:
        serial = tasks.readable_task(tx, caller, request.task_id).serial
    last = 0 if not request.after else _get_job(tx, caller, request.after).job
    rows = tx.all("jobs_page", serial=serial, queues=queues, after=last, limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "job_id")
    return Jobs(jobs=[_to_model(row, tx.now) for row in page], next=after)


def _get_job(tx: Transaction, caller: Caller, job_id: str) -> JobRow:
    job: JobRow | None = tx.one("job_named", job_id=job_id)
    if job is None or not sees_workspace(caller, tasks.queue_of(tx, job).workspace_id):
        raise NotFound("the model job (LLM call record) does not exist")
    return job


def _same_job(caller: Caller, known: JobRow, request: RegisterJob, now: int) -> Job:
    requested = (request.task_id, request.fencing_token, request.model)
    if requested != (known.task_id, known.fencing_token, known.model):
        raise IdempotencyConflict(
            "the job id is already used with a different task, fencing token or model: choose a different id"
        )
    owns_lease(caller, known.key_id)
    return KnownJob(**structs.asdict(_to_model(known, now)))


def _status_at(job: JobRow, now: int) -> str:
    """Return the status of an LLM call record at `now`.

    A call counts as `ABANDONED` if it was asked to stop and its worker has sent no update for an hour. This
    status is computed here, so no background process has to set it.
    """
    is_silent = now - job.updated_at >= ABANDONED_AFTER_SECONDS * SECOND_US
    return ABANDONED if job.status == CANCEL_REQUESTED and is_silent else job.status


def _public_status(status: str) -> str:
    return "incomplete" if status == ABANDONED else status


def _next_status(status: str, reported: str | None) -> str:
    """Return an LLM call's new status after the worker reports the status `reported`.

    A call in `cancel_requested` keeps that status until the worker reports that the call has ended.
    """
    if reported is None or status in (reported, ABANDONED):
        return status
    if status in JOB_ENDED:
        raise InvalidState(f"cannot change the status of this LLM call: it has already ended as `{status}`")
    return reported if reported in JOB_ENDED or status != CANCEL_REQUESTED else CANCEL_REQUESTED


def _is_of_current_lease(job: JobRow, task: TaskRow) -> bool:
    """Return True if the LLM call `job` was made under the task's current lease."""
    return task.state == LEASED and task.fencing_token == job.fencing_token


def _require_unexpired(tx: Transaction, task: TaskRow) -> None:
    """Raise `Overdue` if the task's lease has expired.

    `Overdue` is an internal signal to record the expiry and then retry the operation.
    """
    assert task.expires_at is not None
    if tx.now >= task.expires_at:
        raise Overdue(partial(overdue.process_task, task.serial))


def _note(tx: Transaction, caller: Caller, event: str, job: JobRow, task: TaskRow, status: str) -> None:
    """Record an event for `job`, an LLM call that was made for `task`.

    The event has the fencing token of the lease under which the call was made. It also names the worker,
    unless that lease has ended.
    """
    worker = task.worker if _is_of_current_lease(job, task) else None
    data = json_text({"job_id": job.job_id, "status": status})
    tx.event(event, job.queue, job.task_id, worker, job.fencing_token, caller.key_id, data)


def _to_model(job: JobRow, now: int) -> Job:
    return Job(
        job_id=job.job_id,
        task_id=job.task_id,
        fencing_token=job.fencing_token,
        model=job.model,
        status=_public_status(_status_at(job, now)),
        usage=raw(job.usage),
        cost_usd=job.cost_usd,
        created_at=rfc3339(job.created_at),
        updated_at=rfc3339(job.updated_at),
    )
