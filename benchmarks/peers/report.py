"""Format the results of the comparison as Markdown or CSV."""

from __future__ import annotations

import csv
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from statistics import median, quantiles

from benchmarks.peers.measure import Round

CONCURRENCIES = (1, 8, 64, 1_024)
FILE = "Tessera on a file"
HTTP = "Tessera over HTTP"
POSTGRES = "Tessera on PostgreSQL"
Cell = tuple[str, int]  # a product and a concurrency
GOALS: tuple[tuple[Cell, Cell, str], ...] = (
    ((FILE, 1), ("huey", 1), "target 0.5"),
    ((FILE, 8), ("huey", 8), "at least 1"),
    ((FILE, 64), ("huey", 64), "at least 2.5"),
    ((HTTP, 8), ("huey", 8), "at least 0.6"),
    ((HTTP, 64), ("huey", 64), "at least 1.5"),
    ((HTTP, 1), ("BullMQ", 1), "target 0.8"),
    ((HTTP, 8), ("BullMQ", 8), "target 1"),
    ((HTTP, 64), ("BullMQ", 64), "target 1"),
    ((POSTGRES, 1), ("pgqueuer", 1), "target 1"),
    ((POSTGRES, 8), ("pgqueuer", 8), "target 1"),
    ((POSTGRES, 64), ("pgqueuer", 64), "at least 1, target 1.3"),
    *(((name, 1_024), (name, 64), "at least 1") for name in (FILE, HTTP, POSTGRES)),
)
CSV_COLUMNS = (
    "product",
    *(f"tasks_per_s_at_{concurrency}" for concurrency in CONCURRENCIES),
    "enqueues_per_s",
    "batched_enqueues_per_s",
    "latency_p50_ms",
    "latency_p99_ms",
    "settings",
    "conditions",
)

Results = dict[str, list[Round]]


def markdown(results: Results) -> str:
    """Return the table of medians, the table of ratios, and each product's settings and warnings."""
    header = ["Product", "Tasks/s at concurrency 1", *(f"{number:,}" for number in CONCURRENCIES[1:])]
    header += ["Enqueues/s", "In batches", "Latency p50, p99 (ms)"]
    sections = [_table(header, (_row(name, rounds) for name, rounds in results.items()))]
    if ratios := list(_ratios(results)):
        sections.append(_table(["Throughput", "Relative to", "Ratio", "Goal"], ratios))
    sections.append("\n".join(f"- **{name}:** {rounds[0].settings}." for name, rounds in results.items()))
    sections.append("\n".join(_warnings(results)))
    return "\n\n".join(sections)


def write_csv(path: Path, results: Results, conditions: str) -> None:
    """Replace a file with one row for each product. A rate that was not measured is left empty."""
    with path.open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(CSV_COLUMNS)
        for name, rounds in results.items():
            rates = [round(rate) if rate else "" for rate in _rates(rounds)]
            writer.writerow([name, *rates, *_latencies(rounds), rounds[0].settings, conditions])


def _table(header: list[str], rows: Iterable[list[str]]) -> str:
    first, *rest = (f"| {' | '.join(row)} |" for row in (header, *rows))
    return "\n".join([first, "|---" * len(header) + "|", *rest])


def _row(name: str, rounds: list[Round]) -> list[str]:
    rates = [f"{rate:,.0f}" if rate else "" for rate in _rates(rounds)]
    return [name, *rates, ", ".join(_latencies(rounds))]


def _rates(rounds: list[Round]) -> list[float]:
    """Return the throughput at each concurrency, then the rates of single and batched enqueues."""
    rates = [_throughput(rounds, concurrency) for concurrency in CONCURRENCIES]
    rates += [_median(each.enqueue_rate for each in rounds), _median(each.batch_rate for each in rounds)]
    return rates


def _latencies(rounds: list[Round]) -> list[str]:
    """Format the median and the 99th percentile, in milliseconds."""
    percentiles = quantiles((1e3 * s for each in rounds for s in each.latencies), n=100, method="inclusive")
    return [f"{ms:.1f}" if ms < 10 else f"{ms:.0f}" for ms in (percentiles[49], percentiles[98])]


def _median(rates: Iterable[float | None]) -> float:
    """Return the median of the rates that were measured, or 0 if there are none."""
    return median([rate for rate in rates if rate] or [0])


def _throughput(rounds: list[Round], concurrency: int) -> float:
    return _median(each.throughput.get(concurrency) for each in rounds)


def _ratios(results: Results) -> Iterator[list[str]]:
    for *cells, goal in GOALS:
        ours, theirs = (_throughput(results.get(name, []), concurrency) for name, concurrency in cells)
        if ours and theirs:
            labels = [f"{name} at {number:,}" for name, number in cells]
            yield [*labels, f"{ours / theirs:.2f}", goal]


def _warnings(results: Results) -> Iterator[str]:
    logged = {
        name: Counter(line for each in rounds for line in each.warnings) for name, rounds in results.items()
    }
    if not any(logged.values()):
        yield "No warnings were logged."
    for name, lines in logged.items():
        if lines:
            yield f"Warnings from {name}: {lines.total():,}, such as `{lines.most_common(1)[0][0]}`"
