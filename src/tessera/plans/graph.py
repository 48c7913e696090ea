"""Compute the dependency graph of a plan's tasks, and sort it topologically.

Each plan item has two nodes in the graph: its start and its end. Nested items wait for their parent's start,
and the parent's end waits for them. A dependency between two parents then takes a single edge, however many
nested items they have.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DEPENDENCIES_PER_TASK_MAX
from tessera.plans import references
from tessera.plans.model import Item, Plan

_CYCLE_SHOWN_MAX: Final = 8
_Node = tuple[int, bool]  # an item's index, and whether this is its end


@dataclass(eq=False)
class PlanStep:
    """A node in the dependency graph: one task to enqueue for a plan item.

    `after` lists the nodes that it waits for. If `is_join` is True, the task does no work. It only bundles
    dependencies, because a task can have a limited number of them.
    """

    item: Item  # for a join, the first item that needs it
    after: Sequence[PlanStep]
    is_join: bool = False


def steps_of(plan: Plan) -> list[PlanStep]:
    """Return the tasks to create for a plan, sorted by dependencies, then priority, then file order.

    Raises `InvalidRequest` for a cycle, or for a reference that cannot be resolved.
    """
    sources = _edges(plan)
    steps: list[PlanStep] = []
    joins: dict[tuple[PlanStep, ...], PlanStep] = {}
    last: dict[_Node, Sequence[PlanStep]] = {}  # the steps that must finish before a node is reached
    for node in _in_order(plan.items, sources):
        item, is_end = plan.items[node[0]], node[1]
        before = [last[source] for source in sources[node] if last.get(source)]
        after = before[0] if len(before) == 1 else tuple(dict.fromkeys(chain.from_iterable(before)))
        if is_end and len(before) > 1:
            implied = {earlier for step in after for earlier in step.after}
            after = tuple(step for step in after if step not in implied)
        if len(after) > DEPENDENCIES_PER_TASK_MAX:
            after = _joined(item, after, joins, steps)
        if is_end and item.is_open:
            steps.append(PlanStep(item, after))
            after = (steps[-1],)
        last[node] = after
    return _chained(steps) if plan.is_sequential else _without_unused_joins(steps)


def _edges(plan: Plan) -> dict[_Node, list[_Node]]:
    """Build the plan's dependency graph, as a map from each node to the nodes that it waits for.

    Each plan item has two nodes, one for its start and one for its end.
    """
    index = {item: number for number, item in enumerate(plan.items)}
    sources: dict[_Node, list[_Node]] = defaultdict(list)
    for item, after in references.resolve(plan).items():
        start, end = (index[item], False), (index[item], True)
        sources[start] += [(index[other], True) for other in after]
        sources[end].append(start)
        if item.parent is not None:
            sources[start].append((index[item.parent], False))
            sources[index[item.parent], True].append(end)
    return sources


def _in_order(items: Sequence[Item], sources: dict[_Node, list[_Node]]) -> list[_Node]:
    """Topologically sort the graph nodes of unfinished plan items and of everything that waits for them.

    Raise `InvalidRequest` if there is a cycle.
    """
    targets: dict[_Node, list[_Node]] = defaultdict(list)
    for node, earlier in sources.items():
        for source in earlier:
            targets[source].append(node)
    nodes = [(number, True) for number, item in enumerate(items) if item.is_open]
    pending = dict.fromkeys(nodes, 0)
    for node in nodes:  # the list grows
        for target in targets[node]:
            if target not in pending:
                nodes.append(target)
            pending[target] = pending.get(target, 0) + 1

    def rank(node: _Node) -> tuple[bool, int, _Node]:
        item = items[node[0]]
        return node[1] and item.is_open, -item.priority, node

    ready = sorted(rank(node) for node in nodes if not pending[node])
    ordered = []
    while ready:
        ordered.append(node := heapq.heappop(ready)[2])
        for target in targets[node]:
            pending[target] -= 1
            if not pending[target]:
                heapq.heappush(ready, rank(target))
    if len(ordered) < len(nodes):
        raise _cycle_error(items, sources, {node for node in nodes if pending[node]})
    return ordered


def _cycle_error(items: Sequence[Item], sources: dict[_Node, list[_Node]], stuck: set[_Node]) -> Exception:
    path: dict[_Node, int] = {}
    node = min(stuck)
    while node not in path:
        path[node] = len(path)
        node = next(source for source in sources[node] if source in stuck)
    cycle = [items[number] for number in dict.fromkeys(number for number, _ in list(path)[path[node] :])]
    names = [f"{item.label} ({item.place})" for item in cycle[:_CYCLE_SHOWN_MAX]]
    if len(cycle) > len(names):
        names.append(f"{len(cycle) - len(names):,} more")
    return InvalidRequest(
        f"{cycle[0].place}: the dependencies form a cycle: {' -> '.join([*names, cycle[0].label])}."
        " Remove one of them"
    )


def _joined(
    item: Item, after: Sequence[PlanStep], joins: dict[tuple[PlanStep, ...], PlanStep], steps: list[PlanStep]
) -> Sequence[PlanStep]:
    """Return a one-element list with a join: a no-op task that waits for all of `after`.

    A task can have at most 100 dependencies, so larger sets need a tree of joins. New joins are appended to
    `steps`, and cached in `joins` for reuse.
    """
    while len(after) > 1:
        size = DEPENDENCIES_PER_TASK_MAX
        groups = [tuple(after[start : start + size]) for start in range(0, len(after), size)]
        for group in groups:
            if len(group) > 1 and group not in joins:
                joins[group] = PlanStep(item, group, is_join=True)
                steps.append(joins[group])
        after = [joins.get(group, group[0]) for group in groups]
    return after


def _without_unused_joins(steps: Sequence[PlanStep]) -> list[PlanStep]:
    used: set[PlanStep] = set()
    for step in reversed(steps):
        if not step.is_join or step in used:
            used.update((step, *step.after))
    return [step for step in steps if step in used]


def _chained(steps: Iterable[PlanStep]) -> list[PlanStep]:
    """Make the tasks run one at a time, by giving each the previous task as its only dependency.

    `steps` must already be in dependency order. Joins (no-op tasks that bundle dependencies) are no longer
    needed, and are dropped.
    """
    chained: list[PlanStep] = []
    for step in steps:
        if not step.is_join:
            chained.append(PlanStep(step.item, chained[-1:]))
    return chained
