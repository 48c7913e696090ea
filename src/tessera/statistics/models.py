"""Request and response classes for the statistics API."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from tessera.core.models import Answer, Model, Name, Worker
from tessera.triage.models import Instant

Dimension = Literal["queue", "worker", "model"]
Order = Literal["attempts", "slowest", "failures", "cost", "name"]


class AskStatistics(Model, frozen=True):
    """A request for statistics over a period, divided into time buckets of `bucket_seconds` each.

    The period defaults to the last hour. It is widened to whole buckets, aligned to UTC.

    Set `by` to get one series per queue, worker or model. `order` sorts the series, and `limit` caps their
    number. Set `totals_only` for a faster report that has only each series' totals.
    """

    since: Instant | None = None
    until: Instant | None = None  # exclusive
    bucket_seconds: Annotated[int, Meta(ge=60, le=86_400, multiple_of=60)] | None = None
    by: Dimension | None = None
    queue: Name | None = None
    worker: Worker | None = None
    model: Annotated[str, Meta(min_length=1, max_length=256)] | None = None
    order: Order = "attempts"
    limit: Annotated[int, Meta(ge=1, le=1_000)] = 8
    totals_only: bool = False


class StatisticsUpdated(Answer, frozen=True):
    """The result of updating the stored statistics.

    `counted` is the number of items processed, such as events and LLM calls. If `more` is true, call again to
    process the rest.
    """

    counted: int
    more: bool


class Totals(Answer, frozen=True):
    """Task and LLM totals for the whole requested period.

    `done` counts tasks that succeeded. `failed` counts failed attempts, and `expired` counts the failed
    attempts whose lease expired. `dead` counts tasks that were dead-lettered. `failure_rate` is `failed /
    (done + failed)`. `last_seen_at` is the last time in the period that a task was claimed, an attempt ended
    or an LLM call began.

    Durations are in seconds. They are null if there was nothing to measure.
    """

    done: int
    failed: int
    expired: int
    dead: int
    failure_rate: float | None
    wait_p50: float | None
    wait_p95: float | None
    run_p50: float | None
    run_p95: float | None
    jobs: int
    unpriced: int
    cost_usd: float
    tokens: int
    last_seen_at: str | None


class Series(Answer, frozen=True):
    """The statistics of one queue, worker or LLM over time. Each list has one value per time bucket.

    `backlog` is the number of unfinished tasks at the end of each time bucket, or null if unknown. Only
    queues have a backlog. An LLM's series has only call counts, costs and tokens.
    """

    name: str
    totals: Totals
    done: list[int]
    failed: list[int]
    dead: list[int]
    backlog: list[int | None]
    wait_p50: list[float | None]
    wait_p95: list[float | None]
    run_p50: list[float | None]
    run_p95: list[float | None]
    cost_usd: list[float]
    tokens: list[int]


class Statistics(Answer, frozen=True):
    """Statistics for a period, divided into time buckets that begin at the times in `starts`.

    `total` covers everything that the request selects. `series` has one entry per queue, worker or model, or
    only the total if the request did not set `by`.

    If there are more entries than the request's `limit`, the rest are added up in `others`, and `omitted` is
    their number. Otherwise `others` is null.

    `complete` is false while Tessera is still computing statistics from past events. `progress` is the
    fraction of that work that is done.
    """

    since: str
    until: str
    bucket_seconds: int
    starts: list[str]
    total: Series
    series: list[Series]
    others: Series | None
    omitted: int
    complete: bool
    progress: float
