"""Ask a task's model jobs (the LLM calls that its worker registered) to stop when its lease ends.

This takes two calls, because a transaction must finish all reads before its first write. Call `running` in
the read phase, and pass its result to `request_stop` in the write phase.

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
    """Count the running LLM calls that belong to the same task as `job`, not counting `job`.

    Return `{task's row number: count}`, or an empty dict if the count is 0.
    """
    jobs = running(tx, [job.serial]).get(job.serial, 0) - (job.status in JOB_RUNNING)
    return {job.serial: jobs} if jobs else {}


def request_stop(
    tx: Transaction, jobs: Mapping[int, int], tasks: Mapping[int, TaskRow | Descendant], key_id: str | None
) -> None:
    """Mark running LLM calls as `cancel_requested`, and log one event per affected task.

    Args:
        jobs: The tasks whose calls to stop, as a map from serial (row number) to number of running calls.
        tasks: The rows of those tasks, by serial.
    """
    if not jobs:
        return
    tx.write("stop_jobs", serials=json_text(sorted(jobs)), now=tx.now)
    for serial, number in jobs.items():
        task = tasks[serial]
        token = task.fencing_token or None
        data = json_text({"jobs": number})
        tx.event("jobs_cancel_requested", task.queue, task.task_id, task.worker, token, key_id, data)
