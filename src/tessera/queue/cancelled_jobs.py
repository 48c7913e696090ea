"""Ask a task's model jobs (the LLM calls that its worker registered) to stop when its lease ends.

A transaction must finish all reads before its first write. So call `running` with the other reads, and pass
the result to `request_stop` with the other writes.

Why: docs/decisions/leases-and-claims.md#model-jobs
"""

from __future__ import annotations

from collections.abc import Mapping

from tessera.core.canonical_json import json_text
from tessera.core.states import JOB_RUNNING
from tessera.queue.rows import Descendant, JobRow, TaskRow
from tessera.storage.port import Transaction


def running(tx: Transaction, serials: list[int]) -> dict[int, int]:
    """Count each task's running model jobs (LLM calls), keyed by task serial (row number).

    Tasks without running jobs are omitted.
    """
    if not serials:
        return {}
    return {row.serial: row.jobs for row in tx.all("jobs_running", serials=json_text(serials))}


def running_beside(tx: Transaction, job: JobRow) -> dict[int, int]:
    """Count the other running LLM calls of the task that `job` belongs to.

    Return `{task serial: count}`, or an empty dict if the count is 0.
    """
    jobs = running(tx, [job.serial]).get(job.serial, 0) - (job.status in JOB_RUNNING)
    return {job.serial: jobs} if jobs else {}


def request_stop(
    tx: Transaction, jobs: Mapping[int, int], tasks: Mapping[int, TaskRow | Descendant], key_id: str | None
) -> None:
    """Mark the tasks' running model jobs (LLM calls) as `cancel_requested`.

    Each task gets one event, which identifies the lease that ended.
    """
    if not jobs:
        return
    tx.write("stop_jobs", serials=json_text(sorted(jobs)), now=tx.now)
    for serial, number in jobs.items():
        task = tasks[serial]
        token, data = task.fencing_token or None, json_text({"jobs": number})
        tx.event("jobs_cancel_requested", task.queue, task.task_id, task.worker, token, key_id, data)
