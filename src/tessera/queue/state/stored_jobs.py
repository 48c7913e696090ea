"""Count and stop the stored model jobs (LLM calls) of tasks, and add up their tokens.

A task's jobs are asked to stop when its lease ends. That takes two calls, because a transaction must finish
all reads before its first write: call `running`, and later pass its result to `request_stop`.

Why: docs/decisions/leases-and-claims.md#model-jobs
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.states import JOB_RUNNING
from tessera.queue.rows import Descendant, JobRow, TaskRow
from tessera.storage.port import Transaction

# Usage fields that do not overlap, so that their sum is the total number of tokens.
TOKENS: Final = (
    "input_tokens",
    "output_tokens",
    "cache_creation_input_tokens",
    "cache_read_input_tokens",
)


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


def tokens_in(usage: str) -> int:
    """Return the number of tokens in an LLM call's usage JSON.

    Uses the `total_tokens` field if it is present. Otherwise adds up the fields listed in `TOKENS`.
    """
    fields = msgspec.json.decode(usage)
    total = fields.get("total_tokens")
    numbers = [total] if isinstance(total, int) else [fields.get(name) for name in TOKENS]
    return sum(number for number in numbers if isinstance(number, int))
