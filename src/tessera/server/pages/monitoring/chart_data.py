"""Turn statistics into charts.

The server renders each chart as an HTML table, which screen readers can use. In the browser, static/charts.js
draws the chart from that table with the uPlot library, so the two always agree.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from statistics import median
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.monitoring.statistics.models import Series, Statistics
from tessera.server.pages.rendering import figure, plural
from tessera.server.pages.statistics import DAY, HOUR, MINUTE, Period, seconds_of, stamp

LINES_MAX: Final = 4  # more lines cannot be told apart
_COLOURS: Final = tuple(f"series-{number}" for number in range(1, 13))
_NAMES_MAX: Final = 1_000  # that `Palette` remembers, per dimension


class Link(Struct, frozen=True):
    """A link that opens when the user clicks one time interval of a chart."""

    path: str
    label: str


class Bucket(Struct, frozen=True):
    """One time interval of a chart, which is a row in its data table.

    `partial` is True if the interval has not ended yet.
    """

    start: str
    end: str
    partial: bool
    link: Link | None


class Column(Struct, frozen=True):
    """One data series of a chart, which is also a column in the chart's data table.

    A series without a `colour` is not drawn, but still appears in the table and the tooltip.
    """

    name: str
    colour: str  # the name of a CSS variable
    unit: str
    values: Sequence[float | None]
    path: str = ""  # the page that its legend entry opens


class Chart(Struct, frozen=True):
    """A chart of stacked columns, or of lines. `empty` is the text to show if there is nothing to draw."""

    name: str
    title: str
    summary: str
    caption: str
    empty: str
    stacked: bool
    buckets: list[Bucket]
    columns: list[Column]

    @property
    def has_data(self) -> bool:
        """True if any series has a value other than zero."""
        return any(any(column.values) for column in self.columns)


class Split(Struct, frozen=True):
    """How to draw a chart that has one series per queue, worker or model.

    `colours` maps each series name to its colour. `path(name)` returns the URL that the series' legend entry
    links to.
    """

    colours: dict[str, str]
    path: Callable[[str], str]


class Metric(Struct, frozen=True):
    """How to chart one metric, such as throughput or cost.

    When the chart is split by queue, worker or model, each series plots `field`. Otherwise, `unsplit` lists
    the series to show, as (label, colour, field) tuples.
    """

    title: str
    caption: str
    empty: str
    field: str
    stacked: bool
    unsplit: tuple[tuple[str, str, str], ...]


METRICS: Final = {
    "throughput": Metric(
        "Throughput",
        caption="tasks done per {bucket}",
        empty="No tasks were done",
        field="done",
        stacked=True,
        unsplit=(("Done", "done", "done"),),
    ),
    "failures": Metric(
        "Failures",
        caption="failed attempts per {bucket}",
        empty="No attempts failed",
        field="failed",
        stacked=True,
        unsplit=(("Failed attempts", "dead", "failed"), ("Tasks that failed for good", "", "dead")),
    ),
    "backlog": Metric(
        "Unfinished tasks",
        caption="queued, running or waiting",
        empty="No unfinished tasks were recorded",
        field="backlog",
        stacked=False,
        unsplit=(("Unfinished tasks", "ready", "backlog"),),
    ),
    "wait": Metric(
        "Waiting time",
        caption="until claimed",
        empty="No waiting time was recorded",
        field="wait_p50",
        stacked=False,
        unsplit=(("Median", "series-1", "wait_p50"), ("p95", "series-2", "wait_p95")),
    ),
    "run": Metric(
        "Run time",
        caption="per attempt",
        empty="No attempts ended",
        field="run_p50",
        stacked=False,
        unsplit=(("Median", "series-1", "run_p50"), ("p95", "series-2", "run_p95")),
    ),
    "cost": Metric(
        "Cost",
        caption="US dollars per {bucket}",
        empty="No costs were recorded",
        field="cost_usd",
        stacked=True,
        unsplit=(("Cost", "series-1", "cost_usd"), ("Tokens", "", "tokens")),
    ),
    "tokens": Metric(
        "Tokens",
        caption="tokens per {bucket}",
        empty="No tokens were recorded",
        field="tokens",
        stacked=True,
        unsplit=(("Tokens", "series-1", "tokens"),),
    ),
}


def chart(name: str, found: Statistics, rows: list[Bucket], split: Split | None = None) -> Chart:
    """Return the chart of the metric called `name`, using the statistics in `found`.

    By default, the chart shows overall totals. If `split` is given, it shows one series per queue, worker or
    model.
    """
    metric = METRICS[name]
    unit = _unit(metric.field)
    caption = metric.caption.format(bucket=bucket_name(found.bucket_seconds))
    if split is None:
        columns = [
            Column(label, colour, _unit(field), getattr(found.total, field))
            for label, colour, field in metric.unsplit
        ]
    else:
        by_name = sorted(found.series, key=lambda series: series.name)  # the ranking may change
        columns = [
            Column(
                series.name or "unknown",
                split.colours[series.name],
                unit,
                getattr(series, metric.field),
                split.path(series.name) if series.name else "",
            )
            for series in by_name
        ]
        if found.others is not None:
            others = getattr(found.others, metric.field)
            columns.append(Column(plural(found.omitted, "other"), "cancelled", unit, others))
        columns = [column for column in columns if any(column.values)]
        if unit == "seconds":
            caption = f"median {caption}"
            if len(columns) > LINES_MAX:
                caption = f"{LINES_MAX} longest, {caption}"
                columns = _longest_only(columns)
    caption += ", log scale" if unit == "seconds" else ""
    if unit == "usd" and found.total.totals.unpriced:
        caption += f", without {plural(found.total.totals.unpriced, 'unpriced call')}"
    summary = _summary(name, found.total)
    stacked = metric.stacked or (split is not None and name == "backlog")
    return Chart(name, metric.title, summary, caption, metric.empty, stacked, rows, columns)


def _longest_only(columns: list[Column]) -> list[Column]:
    """Return `columns` with the colour cleared on all but the `LINES_MAX` slowest series.

    A series without a colour is not drawn, but still appears in the chart's table and tooltip.
    """
    longest = sorted(columns, key=lambda column: -median(filter(None, column.values)))[:LINES_MAX]
    return [column if column in longest else replace(column, colour="") for column in columns]


def buckets(found: Statistics, period: Period, link: Callable[[int, int], Link | None]) -> list[Bucket]:
    """Return the time intervals (buckets) along a chart's x-axis.

    `link` is called with each bucket's index and start time, and returns the link for that bucket.
    """
    size = found.bucket_seconds
    return [
        Bucket(stamp(start), stamp(start + size), start + size > period.now, link(index, start))
        for index, start in enumerate(map(seconds_of, found.starts))
    ]


def bucket_name(seconds: int) -> str:
    """Return the name of a chart interval of this length, such as `hour` or `3 hours`."""
    return {MINUTE: "minute", HOUR: "hour", DAY: "day"}.get(seconds) or plural(seconds // HOUR, "hour")


def _unit(field: str) -> str:
    if field == "cost_usd":
        return "usd"
    return "seconds" if field.startswith(("wait", "run")) else "count"


def _summary(name: str, total: Series) -> str:
    totals = total.totals
    if name == "failures":
        return f"{totals.failed:,} · {figure(totals.failure_rate, 'rate')}"
    if name == "backlog":
        return f"{figure(total.backlog[-1], 'count')} at the end"
    if name in ("wait", "run"):
        return f"{figure(getattr(totals, f'{name}_p50'), 'seconds')} median"
    field = METRICS[name].field
    return figure(getattr(totals, field), _unit(field), totals.unpriced)


class Palette:
    """Remembers the colour of each queue, worker and model, so that it is the same in every chart."""

    def __init__(self) -> None:
        self._known: dict[str, dict[str, str]] = {}

    def colours(self, dimension: str, names: Sequence[str]) -> dict[str, str]:
        """Return the colour of each series name in one chart. `dimension` is "queue", "worker" or "model".

        A name keeps the colour that it had in earlier charts, unless another name in this chart has that
        colour too.
        """
        known = self._known.setdefault(dimension, {})
        chosen: dict[str, str] = {}
        for name in sorted(names, key=lambda name: name not in known):
            if name not in known or known[name] in chosen.values():
                uses = Counter(known.values())
                taken = {*chosen.values(), *(known.get(other) for other in names)}
                known[name] = min(_COLOURS, key=lambda colour: (colour in taken, uses[colour]))
            chosen[name] = known[name]
        if len(known) > _NAMES_MAX:
            self._known[dimension] = dict(chosen)
        return chosen
