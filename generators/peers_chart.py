"""Draw the chart in docs/performance.md from the results of `python -m benchmarks.peers --csv`."""

from __future__ import annotations

import csv
from collections.abc import Iterator
from html import escape
from itertools import chain, product
from pathlib import Path
from typing import Final

from generators.writing import NOTE, ROOT

RESULTS: Final = ROOT / "benchmarks" / "peers" / "results.csv"
CHART: Final = ROOT / "docs" / "pictures" / "peers.svg"
# The products that are compared with each other. Tessera is the first in each group.
GROUPS: Final = {
    "On a SQLite file": ("Tessera on a file", "huey", "DBOS"),
    "Through a server": ("Tessera over HTTP", "BullMQ"),
    "On PostgreSQL": ("Tessera on PostgreSQL", "pgqueuer", "procrastinate"),
}
# The CSV columns to draw, and their headings.
COLUMNS: Final = {
    "tasks_per_s_at_1": "Run 1 at a time",
    "tasks_per_s_at_8": "Run 8 at a time",
    "tasks_per_s_at_64": "Run 64 at a time",
    "enqueues_per_s": "Enqueue singly",
}
TITLE: Final = "Empty tasks per second. Longer is better, and the highest rate in each group is bold."

WIDTH_PX: Final = 760
MARGIN_PX: Final = 18
LABELS_PX: Final = 134
COLUMN_PX: Final = 158
LONGEST_BAR_PX: Final = 88
ROW_PX: Final = 24

# The chart has its own background, so it stays legible when a page's theme differs from the system's.
STYLE: Final = """<style>
svg { font: 14px system-ui, sans-serif; --page: #fff; --text: #24292f; --ours: #0969da; --other: #8c959f }
@media (prefers-color-scheme: dark) {
  svg { --page: #161b22; --text: #e6edf3; --ours: #58a6ff; --other: #6e7681 }
}
text { fill: var(--text) }
path { stroke: var(--other); stroke-opacity: 0.4 }
.page { fill: var(--page) }
.ours { fill: var(--ours) }
.other { fill: var(--other) }
.bold { font-weight: 700 }
</style>"""

Rates = dict[tuple[str, str], int]  # by product and column


def files() -> dict[Path, str]:
    """Return the chart, by path."""
    return {CHART: draw(read_rates(RESULTS))}


def read_rates(path: Path) -> Rates:
    """Read the rates that the chart shows. Raise `ValueError` if one is missing."""
    with path.open(encoding="utf-8", newline="") as file:
        rows = {row["product"]: row for row in csv.DictReader(file)}
    rates = {}
    for name, column in product(chain(*GROUPS.values()), COLUMNS):
        if not (cell := rows.get(name, {}).get(column)):
            raise ValueError(f"{path} has no {column} for {name}: measure all products and concurrencies")
        rates[name, column] = int(cell)
    return rates


def draw(rates: Rates) -> str:
    """Return an SVG bar chart in which all bars have the same scale."""
    shapes = [_text(MARGIN_PX, ROW_PX + 4, TITLE)]
    top = 3 * ROW_PX
    for index, heading in enumerate(COLUMNS.values()):
        shapes.append(_text(LABELS_PX + index * COLUMN_PX, top - 10, heading, bold=True))
    for heading, names in GROUPS.items():
        shapes.append(f'<path d="M{MARGIN_PX} {top}H{WIDTH_PX - MARGIN_PX}"/>')
        shapes.append(_text(MARGIN_PX, top + ROW_PX, heading, bold=True))
        for row, name in enumerate(names, start=2):
            shapes += _row(rates, name, names, top + row * ROW_PX)
        top += (len(names) + 1) * ROW_PX + MARGIN_PX
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH_PX} {top}" role="img">',
        f"<title>{TITLE}</title>",
        STYLE,
        f'<rect width="{WIDTH_PX}" height="{top}" rx="10" class="page"/>',
        *shapes,
        f"{NOTE}</svg>\n",
    ]
    return "\n".join(lines)


def _row(rates: Rates, name: str, group: tuple[str, ...], baseline: int) -> Iterator[str]:
    """Yield a product's label, and its bar and rate in each column."""
    label, style = ("Tessera", "ours") if name == group[0] else (name, "other")
    yield _text(MARGIN_PX, baseline, label)
    for index, column in enumerate(COLUMNS):
        rate = rates[name, column]
        left = LABELS_PX + index * COLUMN_PX
        width = max(1, round(LONGEST_BAR_PX * rate / max(rates.values())))
        is_highest = rate == max(rates[other, column] for other in group)
        yield f'<rect x="{left}" y="{baseline - 13}" width="{width}" height="16" class="{style}"/>'
        yield _text(left + width + 5, baseline, f"{rate:,}", bold=is_highest)


def _text(x: int, y: int, text: str, *, bold: bool = False) -> str:
    return f'<text x="{x}" y="{y}" class="{"bold" if bold else "plain"}">{escape(text)}</text>'
