"""Request and response classes for the statistics API."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from tessera.core.models import Answer, Model, Name, Worker
from tessera.monitoring.triage.models import Instant

Dimension = Literal["queue", "worker", "model"]
Order = Literal["attempts", "slowest", "failures", "cost", "name"]


class AskStatistics(Model, frozen=True):
    """A request for statistics over a period, divided into time buckets of `bucket_seconds` each.

    The period defaults to the last hour. It is widened to whole buckets, aligned to UTC.

    Set `by` to get one series per queue, worker or model. `order` sorts the series, and `limit` caps their
    number. Set `totals_only` for a faster report that has only each series' totals.
    """

    since: Instant | None = None
    """The start of the period. Default: an hour before `until`."""
    until: Instant | None = None
    """The end of the period, exclusive. Default: now."""
    bucket_seconds: Annotated[int, Meta(ge=60, le=86_400, multiple_of=60)] | None = None
    """The length of a bucket, in whole minutes. Default: suits the period."""
    by: Dimension | None = None
    """Return a series for each queue, worker or model."""
    queue: Name | None = None
    worker: Worker | None = None
    """Only this worker."""
    model: Annotated[str, Meta(min_length=1, max_length=256)] | None = None
    """Only this model's jobs."""
    order: Order = "attempts"
    """Which series come first."""
    limit: Annotated[int, Meta(ge=1, le=1_000)] = 8
    """The number of series. The rest are added up in `others`."""
    totals_only: bool = False
    """Omit the values of each bucket."""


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
    """Tasks that succeeded."""
    failed: int
    """Failed attempts."""
    expired: int
    """Failed attempts whose lease expired."""
    dead: int
    """Tasks that were dead-lettered."""
    failure_rate: float | None
    """`failed` divided by `done` plus `failed`."""
    wait_p50: float | None
    """The median seconds from claimable to claimed."""
    wait_p95: float | None
    """The 95th percentile of the waiting time in seconds."""
    run_p50: float | None
    """The median seconds from claim to result."""
    run_p95: float | None
    """The 95th percentile of the run time in seconds."""
    jobs: int
    """The number of model jobs."""
    unpriced: int
    """Model jobs that reported no cost."""
    cost_usd: float
    """The cost of model jobs in US dollars."""
    tokens: int
    """The tokens that model jobs used."""
    last_seen_at: str | None
    """The latest claim, end of an attempt or model job."""


class Series(Answer, frozen=True):
    """The statistics of one queue, worker or LLM over time. Each list has one value per time bucket.

    `backlog` is the number of unfinished tasks at the end of each time bucket, or null if unknown. Only
    queues have a backlog. An LLM's series has only call counts, costs and tokens.
    """

    name: str
    """The queue, worker or model."""
    totals: Totals
    """The totals over the whole period."""
    done: list[int]
    """Tasks that succeeded, per bucket."""
    failed: list[int]
    """Failed attempts, per bucket."""
    dead: list[int]
    """Tasks that were dead-lettered, per bucket."""
    backlog: list[int | None]
    """Unfinished tasks at the end of each bucket, or null if unknown."""
    wait_p50: list[float | None]
    """The median seconds from claimable to claimed, per bucket."""
    wait_p95: list[float | None]
    """The 95th percentile of the waiting time in seconds, per bucket."""
    run_p50: list[float | None]
    """The median seconds from claim to result, per bucket."""
    run_p95: list[float | None]
    """The 95th percentile of the run time in seconds, per bucket."""
    cost_usd: list[float]
    """The cost of model jobs in US dollars, per bucket."""
    tokens: list[int]
    """The tokens that model jobs used, per bucket."""
    unpriced: list[int] = []
    """The model jobs of unknown cost, which `cost_usd` leaves out, per bucket."""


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
    """The start of the first bucket."""
    until: str
    """The end of the last bucket."""
    bucket_seconds: int
    """The length of a bucket."""
    starts: list[str]
    """The start of each bucket."""
    total: Series
    """Everything that the request selects."""
    series: list[Series]
    """One series for each queue, worker or model."""
    others: Series | None
    """The sum of the series beyond the limit, or null."""
    omitted: int
    """The number of series beyond the limit."""
    complete: bool
    """False while history is still being counted."""
    progress: float
    """The fraction of the history that has been counted."""
