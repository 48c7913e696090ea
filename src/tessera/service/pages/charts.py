"""Geometry for the web UI's bar charts and task graphs. The templates draw them as SVG."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct

from tessera.core.limits import SAMPLES_MAX
from tessera.queue.rows import EdgeRow, Relative

CHART_WIDTH: Final = 240
CHART_HEIGHT: Final = 40
NODE_WIDTH: Final = 190
NODE_HEIGHT: Final = 44
COLUMN: Final = 250
ROW: Final = 58
MARGIN: Final = 12
LOOP: Final = 24  # how far a line between two nodes in one column curves outwards
_DEPENDENT: Final = 9


def bars(minutes: Sequence[int]) -> str:
    """Return the SVG path of a bar chart with one bar per minute, ending at the right edge.

    A non-zero bar is at least one pixel high.
    """
    highest = max(minutes, default=0)
    step = CHART_WIDTH / SAMPLES_MAX
    left = CHART_WIDTH - step * len(minutes)
    parts = []
    for place, done in enumerate(minutes):
        if done:
            height = max(1, round(CHART_HEIGHT * done / highest))
            x = left + place * step
            parts.append(f"M{x:g} {CHART_HEIGHT}v-{height}h{step - 1:g}v{height}z")
    return "".join(parts)


class Node(Struct, frozen=True):
    """A task in the graph. `x` and `y` are its upper left corner."""

    relative: Relative
    x: int
    y: int


class Line(Struct, frozen=True):
    """An edge between two tasks, drawn dashed if it is a dependency."""

    path: str
    depends: bool


class Picture(Struct, frozen=True):
    """The layout of a graph of related tasks."""

    nodes: list[Node]
    lines: list[Line]
    width: int
    height: int


def picture(task: Relative, relatives: Sequence[Relative], edges: Iterable[EdgeRow]) -> Picture:
    """Lay out a task and its related tasks in columns.

    The task's parent and dependencies are in a column to its left. To its right, each generation of
    descendants gets a column. Tasks that depend on this task share a column with its children.
    """
    columns: dict[int, list[Relative]] = {}
    for member in [*relatives, task]:
        columns.setdefault(_column(member), []).append(member)
    tallest = max(len(column) for column in columns.values())
    nodes: dict[int, Node] = {}
    for place, number in enumerate(sorted(columns)):
        top = MARGIN + (tallest - len(columns[number])) * ROW // 2
        for row, member in enumerate(columns[number]):
            nodes.setdefault(member.serial, Node(member, MARGIN + place * COLUMN, top + row * ROW))
    lines = [
        _line(nodes[member.parent], nodes[member.serial], depends=False)
        for member in [*relatives, task]
        if member.parent in nodes and member.serial in nodes and member.parent is not None
    ]
    lines += [
        _line(nodes[edge.dependency], nodes[edge.dependent], depends=True)
        for edge in edges
        if edge.dependency in nodes and edge.dependent in nodes
    ]
    width = 2 * MARGIN + (len(columns) - 1) * COLUMN + NODE_WIDTH + LOOP
    return Picture(list(nodes.values()), lines, width, 2 * MARGIN + (tallest - 1) * ROW + NODE_HEIGHT)


def _column(member: Relative) -> int:
    if member.place < 0:
        return -1
    return 1 if member.place == _DEPENDENT else member.place


def _line(start: Node, end: Node, *, depends: bool) -> Line:
    """Return a curve from the right edge of `start` to the left edge of `end`.

    If `end` is not to the right of `start`, the curve loops around to the right edge of `end` instead.
    """
    y1, y2 = start.y + NODE_HEIGHT // 2, end.y + NODE_HEIGHT // 2
    x1 = start.x + NODE_WIDTH
    if start.x < end.x:
        middle = (x1 + end.x) // 2
        return Line(f"M{x1} {y1}C{middle} {y1} {middle} {y2} {end.x} {y2}", depends)
    x2, out = end.x + NODE_WIDTH, max(x1, end.x + NODE_WIDTH) + LOOP
    return Line(f"M{x1} {y1}C{out} {y1} {out} {y2} {x2} {y2}", depends)
