"""`Tessera` methods for statistics over time.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera import models


class StatisticsMethods:
    """The methods of `Tessera` that report throughput, failures, durations and costs over time."""

    _call: Callable[..., Any]

    # Statistics

    def statistics(
        self,
        since: str | None = None,
        until: str | None = None,
        *,
        bucket_seconds: int | None = None,
        by: str | None = None,
        queue: str | None = None,
        worker: str | None = None,
        model: str | None = None,
        order: str = "attempts",
        limit: int = 8,
        totals_only: bool = False,
    ) -> models.Statistics:
        """Report throughput, failures, backlog, waiting time, run time and cost over time.

        Medians and 95th percentiles are within 4.5% of the true values.

        Args:
            since: The start of the period (RFC 3339). Default: an hour before `until`.
            until: The end of the period (RFC 3339). Default: now. The period is widened to whole buckets.
            bucket_seconds: The length of a bucket, as a multiple of 60. It must be a multiple of 3,600 if the
                period starts over 26 hours ago, and 86,400 if it starts over 35 days ago. Default: automatic.
            by: Return a series for each "queue", "worker" or "model".
            queue: Only this queue.
            worker: Only this worker.
            model: Only calls to this model.
            order: Which series come first: most "attempts", "slowest", most "failures", highest "cost", or
                by "name".
            limit: The number of series. The rest are added up in `others`.
            totals_only: Omit the values of each bucket.

        Returns:
            The `total` and each of the `series`. `complete` is False if some events are not included yet.
            A running service catches up by itself. Otherwise, call `update_statistics`.

        Raises:
            InvalidRequest: The period is empty, too long ago, or has too many buckets.
            NotFound: The queue does not exist.
        """
        return self._call(
            "statistics",
            since=since,
            until=until,
            bucket_seconds=bucket_seconds,
            by=by,
            queue=queue,
            worker=worker,
            model=model,
            order=order,
            limit=limit,
            totals_only=totals_only,
        )

    def update_statistics(self) -> models.StatisticsUpdated:
        """Update the statistics with the next batch of new events and LLM calls.

        A running service does this automatically.

        Returns:
            The number of items added (`counted`). If `more` is True, call this again.

        Raises:
            InvalidRequest: The store was opened over HTTP.
        """
        return self._call("update_statistics")
