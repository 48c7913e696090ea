"""Views of what comes in numbers: batches and model jobs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec import Struct

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Shown, Text
from tessera.core.errors import TesseraError

REFUSED: Final = "refused"


class HandedIn(Struct, frozen=True):
    """What came of each submit of a batch, beside the task that it named."""

    task_ids: list[str]
    results: list[models.Receipt | TesseraError]


def enqueued(answer: models.EnqueuedBatch) -> Shown:
    """The bare ids, ready for a shell loop."""
    return Text("\n".join(answer.task_ids))


def leases(answer: models.Leases) -> Shown:
    """A line for each lease, with what its holder needs to act on it."""
    rows = (
        (
            one.task_id,
            one.fencing_token,
            one.queue,
            one.kind,
            one.priority,
            one.attempts,
            text_layout.moment(one.expires_at),
            text_layout.short(one.brief),
        )
        for one in answer.leases
    )
    return text_layout.table("task, token, queue, kind, priority, attempt, lapses, brief", rows, none="")


def handed_in(answer: HandedIn) -> Shown:
    """A line for each submit."""
    pairs = zip(answer.task_ids, answer.results, strict=True)
    rows = ((task_id, *_fate(result)) for task_id, result in pairs)
    return text_layout.table("task, outcome, task is now, receipt or reason", rows, none="")


def _fate(result: models.Receipt | TesseraError) -> tuple[str, str | None, str]:
    if isinstance(result, TesseraError):
        return REFUSED, None, f"{result.code}: {result.detail}"
    outcome = "ok" if result.ok else "failed"
    return f"{outcome}, replayed" if result.replayed else outcome, result.state, result.sha256


def job(answer: models.Job) -> Shown:
    """A table of one."""
    return jobs(models.Jobs([answer], next=None))


def _dollars(cost: float | None) -> float | None:
    """A cost to a millionth, so that no rounding of a computer's shows."""
    return None if cost is None else round(cost, 6)


def jobs(answer: models.Jobs) -> Shown:
    """A line for each job."""
    rows = (
        (
            j.job_id,
            j.task_id,
            j.fencing_token,
            j.model,
            j.status,
            _dollars(j.cost_usd),
            text_layout.short(j.usage),
            text_layout.moment(j.updated_at),
        )
        for j in answer.jobs
    )
    return text_layout.table(
        "job, task, token, model, status, cost (USD), usage, updated", rows, "No such jobs."
    )


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.EnqueuedBatch: enqueued,
    models.Leases: leases,
    HandedIn: handed_in,
    models.Job: job,
    models.Jobs: jobs,
}
