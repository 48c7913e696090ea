"""Terminal output for the batch commands and for LLM call records."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.core.errors import TesseraError
from tessera.core.states import state_word
from tessera.core.times.timestamps import moment

REFUSED: Final = "refused"


class SubmittedBatch(Struct, frozen=True):
    """The results of `tessera submit-batch`. `results[i]` belongs to the task `task_ids[i]`."""

    task_ids: list[str]
    results: list[models.Receipt | TesseraError]
    leases: list[models.Lease] = []  # the tasks that `--claim` leased


class ExtendedBatch(Struct, frozen=True):
    """The results of `tessera heartbeat-batch`. `results[i]` belongs to the task `task_ids[i]`."""

    task_ids: list[str]
    results: list[models.Lease | TesseraError]


@view
def enqueued(answer: models.EnqueuedBatch) -> Renderable:
    """Render the ids of newly enqueued tasks, one per line for use in shell loops."""
    return Text("\n".join(answer.task_ids))


@view
def leases(answer: models.Leases) -> Renderable:
    """Render a row for each lease, including its fencing token."""
    rows = (
        (
            lease.task_id,
            lease.fencing_token,
            lease.queue,
            lease.kind,
            lease.priority,
            lease.attempts,
            moment(lease.expires_at),
            text_layout.compact(lease.brief),
        )
        for lease in answer.leases
    )
    return text_layout.table("task, token, queue, kind, priority, attempt, expires, input", rows, none="")


@view
def submitted(answer: SubmittedBatch) -> Renderable:
    """Render a row for each submitted result, followed by any new leases."""
    pairs = zip(answer.task_ids, answer.results, strict=True)
    rows = ((task_id, *_outcome_cells(result)) for task_id, result in pairs)
    table = text_layout.table("task, outcome, task is now, receipt or reason", rows, none="")
    return text_layout.Group(table, leases(models.Leases(answer.leases))) if answer.leases else table


@view
def extended(answer: ExtendedBatch) -> Renderable:
    """Render the result of `tessera heartbeat-batch`: each lease's new expiry time, or an error."""
    rows = (
        (task_id, REFUSED, None, f"{result.code}: {result.detail}")
        if isinstance(result, TesseraError)
        else (task_id, "extended", result.fencing_token, moment(result.expires_at))
        for task_id, result in zip(answer.task_ids, answer.results, strict=True)
    )
    return text_layout.table("task, outcome, token, expiry or reason", rows, none="")


def _outcome_cells(result: models.Receipt | TesseraError) -> tuple[str, str | None, str]:
    if isinstance(result, TesseraError):
        return REFUSED, None, f"{result.code}: {result.detail}"
    outcome = "ok" if result.ok else "failed"
    return f"{outcome}, replayed" if result.replayed else outcome, state_word(result.state), result.sha256


@view
def job(answer: models.Job) -> Renderable:
    """Render one LLM call record as a table."""
    return jobs(models.Jobs([answer], next=None))


def _dollars(cost: float | None) -> float | None:
    """Round a cost to six decimals, to hide floating-point noise."""
    return None if cost is None else round(cost, 6)


@view
def jobs(answer: models.Jobs) -> Renderable:
    """Render a row for each LLM call record."""
    rows = (
        (
            entry.job_id,
            entry.task_id,
            entry.fencing_token,
            entry.model,
            entry.status,
            _dollars(entry.cost_usd),
            text_layout.compact(entry.usage),
            moment(entry.updated_at),
        )
        for entry in answer.jobs
    )
    return text_layout.table(
        "job, task, token, model, status, cost (USD), usage, updated", rows, "No matching jobs."
    )
