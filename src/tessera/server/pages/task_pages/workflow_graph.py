"""Lay out the nodes of a workflow in layers, from left to right or, for long chains, from top to bottom.

A workflow is a set of tasks linked as parents, children or dependencies. A node is one task, or a *fold*: a
collapsed group of similar tasks.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise
from statistics import fmean
from typing import Final

from msgspec import Struct

from tessera.monitoring.workflows.folding import Node, levels

WIDTH: Final = 244
COLUMNS_MAX: Final = 4  # that fit on a page
_TASK_HEIGHT: Final = 56
_FOLD_HEIGHT: Final = 76
_URGENT_HEIGHT: Final = 42
_REASON_HEIGHT: Final = 18  # an extra line for a task that is dead or parked
_LAYER_GAP: Final = 52
_GAP: Final = 14
_MARGIN: Final = 6


class Box(Struct, eq=False):
    """The position and size of a node in the graph.

    Nodes are arranged in layers (columns or rows). Where an edge passes through a layer, a box with no `node`
    keeps space free for the edge.
    """

    node: Node | None
    width: int = 0
    height: int = 0
    x: int = 0
    y: int = 0
    before: list[Box] = []


class Graph(Struct, frozen=True):
    """The laid-out graph of a workflow, ready to draw.

    Each edge is an SVG path with a flag: True for a dependency, and False for a link from parent to child.
    """

    boxes: list[Box]
    edges: list[tuple[str, bool]]
    width: int
    height: int


def draw(nodes: Sequence[Node]) -> Graph:
    """Return the drawing of a workflow's nodes."""
    # Each node's predecessors: True for a dependency, and False for its parent.
    before = {node: dict.fromkeys(node.dependencies, True) for node in nodes}
    for node in nodes:
        if node.parent and not any(other.parent is node.parent for other in node.dependencies):
            before[node][node.parent] = False
    level = levels(before)
    boxes = {node: Box(node, WIDTH, _height(node)) for node in nodes}
    layers = defaultdict(list)
    spacers = {}
    routes = []
    for node in nodes:
        layers[level[node]].append(boxes[node])
        for other, is_dependency in before[node].items():
            route = [boxes[other]]
            for skipped in range(level[other] + 1, level[node]):
                if (other, skipped) not in spacers:
                    spacers[other, skipped] = Box(None, before=[route[-1]])
                    layers[skipped].append(spacers[other, skipped])
                route.append(spacers[other, skipped])
            boxes[node].before.append(route[-1])
            routes.append(([*route, boxes[node]], is_dependency))
    ordered = [layers[number] for number in sorted(layers)]
    breadth = max(sum(box.node is not None for box in layer) for layer in ordered)
    is_vertical = len(ordered) > COLUMNS_MAX and breadth < len(ordered)
    width, height = _arrange(ordered, is_vertical=is_vertical)
    edges = [(_path(route, is_vertical=is_vertical), is_dependency) for route, is_dependency in routes]
    return Graph(list(boxes.values()), edges, width, height)


def _height(node: Node) -> int:
    if node.is_fold:
        return _FOLD_HEIGHT + _URGENT_HEIGHT * len(node.urgent)
    return _TASK_HEIGHT + (_REASON_HEIGHT if node.state in ("dead", "parked") else 0)


def _arrange(layers: Sequence[list[Box]], *, is_vertical: bool) -> tuple[int, int]:
    """Set the position of every box, and return the drawing's width and height.

    Each layer is centered. Its boxes are sorted to lie near the boxes that they connect to in the previous
    layer.
    """

    def across(box: Box) -> int:
        return box.width if is_vertical else box.height

    sizes = [sum(across(box) + _GAP for box in layer) - _GAP for layer in layers]
    along = _MARGIN
    centers = dict[Box, float]()
    gap = _LAYER_GAP * 2 // 3 if is_vertical else _LAYER_GAP
    for layer, size in zip(layers, sizes, strict=True):
        layer.sort(key=lambda box: fmean([centers.get(other, 0) for other in box.before] or [0]))
        offset = _MARGIN + (max(sizes) - size) // 2
        depth = max(box.height if is_vertical else box.width for box in layer)
        for box in layer:
            box.x, box.y = (offset, along) if is_vertical else (along, offset)
            if box.node is None:
                box.width, box.height = (0, depth) if is_vertical else (depth, 0)
            centers[box] = offset + across(box) / 2
            offset += across(box) + _GAP
        along += depth + gap
    size_along = along - gap + _MARGIN
    size_across = max(sizes) + 2 * _MARGIN
    return (size_across, size_along) if is_vertical else (size_along, size_across)


def _path(route: Sequence[Box], *, is_vertical: bool) -> str:
    parts: list[str] = []
    for start, end in pairwise(route):
        if is_vertical:
            x1 = start.x + start.width // 2
            y1 = start.y + start.height
            x2 = end.x + end.width // 2
            y2 = end.y
            controls = f"{x1} {(y1 + y2) // 2} {x2} {(y1 + y2) // 2}"
        else:
            x1 = start.x + start.width
            y1 = start.y + start.height // 2
            x2 = end.x
            y2 = end.y + end.height // 2
            controls = f"{(x1 + x2) // 2} {y1} {(x1 + x2) // 2} {y2}"
        parts.append(f"{'L' if parts else 'M'}{x1} {y1}C{controls} {x2} {y2}")
    return "".join(parts)
