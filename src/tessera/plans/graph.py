"""Resolve the dependencies between the items of a plan, and sort its tasks topologically.

Each plan item has two nodes in the graph: its start and its end. Nested items wait for their parent's start,
and the parent's end waits for them. A dependency between two parents then takes a single edge, however many
nested items they have.

An edge is stated by the author, or inferred from the layout. A cycle is broken at an inferred edge, so only
stated edges can cause an error.

A *join* is a task that does no work and only waits for others, to stay within the limit on dependencies.
"""

from __future__ import annotations

import heapq
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, pairwise
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DEPENDENCIES_PER_TASK_MAX
from tessera.plans import vocabulary
from tessera.plans.model import DONE, Item, Plan, Remark

_CYCLE_SHOWN_MAX: Final = 8
_Node = tuple[int, bool]  # an item's index, and whether this is its end
_Edges = dict[_Node, dict[_Node, bool]]  # the nodes that each node waits for, and whether that is inferred
DEPTH_MAX: Final = 50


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
    steps_before: dict[_Node, Sequence[PlanStep]] = {}  # the steps that must finish before a node is reached
    previous: Sequence[PlanStep] = ()
    for node in _in_order(plan, sources):
        item_index, is_end = node
        item = plan.items[item_index]
        before = [steps_before[source] for source in sources[node] if steps_before.get(source)]
        after = before[0] if len(before) == 1 else tuple(dict.fromkeys(chain.from_iterable(before)))
        if is_end and len(before) > 1:
            implied = {earlier for step in after for earlier in step.after}
            after = tuple(step for step in after if step not in implied)
        if plan.is_sequential:  # the previous task stands for all dependencies that are in the order
            after = (*previous, *(step for step in after if step.is_join or step.item in plan.out_of_order))
        if len(after) > DEPENDENCIES_PER_TASK_MAX:
            after = _joined(item, after, joins, steps)
        if is_end and item.is_open:
            steps.append(PlanStep(item, after))
            after = (steps[-1],)
            if item not in plan.out_of_order:
                previous = after
        steps_before[node] = after
    return _without_unused_joins(steps)


def _edges(plan: Plan) -> _Edges:
    """Build the plan's dependency graph, as a map from each node to the nodes that it waits for.

    Each plan item has two nodes, one for its start and one for its end.
    """
    index = {item: number for number, item in enumerate(plan.items)}
    sources: _Edges = defaultdict(dict)
    for item, after in _resolve_references(plan).items():
        start = (index[item], False)
        end = (index[item], True)
        # Each value is True for an inferred edge, and False for a stated one.
        sources[start] = {(index[other], True): False for other in after}
        for other in item.follows:
            sources[start].setdefault((index[other], True), True)
        sources[end][start] = False
        if item.parent is not None:
            sources[start][index[item.parent], False] = False
            sources[index[item.parent], True][end] = False
    return sources


def _in_order(plan: Plan, sources: _Edges) -> Iterator[_Node]:
    """Topologically sort the graph nodes of unfinished plan items and of everything that waits for them.

    Inferred edges that close a cycle are removed from `sources`. Raise `InvalidRequest` for any other cycle.
    """
    targets: dict[_Node, list[_Node]] = defaultdict(list)
    for node, earlier in sources.items():
        for source in earlier:
            targets[source].append(node)
    nodes = [(number, True) for number, item in enumerate(plan.items) if item.is_open]
    pending: _Edges = {node: {} for node in nodes}
    for node in nodes:  # the list grows
        for target in targets[node]:
            if target not in pending:
                nodes.append(target)
            pending.setdefault(target, {})[node] = sources[target][node]

    def rank(node: _Node) -> tuple[bool, int, _Node]:
        """Order the ready nodes: those without a task first, then by priority, then by position."""
        item = plan.items[node[0]]
        return node[1] and item.is_open, -item.priority, node

    ready = sorted(rank(node) for node in nodes if not pending[node])
    while pending:
        if ready:
            node = heapq.heappop(ready)[2]
            yield node
            del pending[node]
            released = [target for target in targets[node] if node in sources[target]]
        else:
            target, node = _edge_to_drop(plan, pending)
            del sources[target][node]
            released = [target]
        for target in released:
            del pending[target][node]
            if not pending[target]:
                heapq.heappush(ready, rank(target))


def _edge_to_drop(plan: Plan, stuck: _Edges) -> tuple[_Node, _Node]:
    """Find a cycle, and return an edge that may be dropped. Raise `InvalidRequest` if it has none."""
    path: dict[_Node, int] = {}
    node = next(iter(stuck))
    while node not in path:
        path[node] = len(path)
        node = next(iter(stuck[node]))
    nodes = list(path)[path[node] :]
    if inferred := [edge for edge in pairwise([*nodes, node]) if stuck[edge[0]][edge[1]]]:
        # If a phase ends without one of its items, all other items keep their order.
        later, earlier = min(inferred, key=lambda edge: (not plan.items[edge[0][0]].is_group, edge))
        item = plan.items[earlier[0]]
        plan.remarks.append(Remark(item.place, f"{item.label} waits for later work, so it runs out of turn."))
        return later, earlier
    if not any(is_end and plan.items[number].is_open for number, is_end in nodes):
        return nodes[-1], node  # no task waits for itself
    cycle = [plan.items[number] for number in dict.fromkeys(number for number, _ in nodes)]
    names = [f"{item.label} ({item.place})" for item in cycle[:_CYCLE_SHOWN_MAX]]
    if len(cycle) > len(names):
        names.append(f"{len(cycle) - len(names):,} more")
    raise InvalidRequest(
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


def _resolve_references(plan: Plan) -> dict[Item, list[Item]]:
    """Map each item to the items that it depends on, adding a warning for any doubtful reference.

    Raises `InvalidRequest` if an unfinished item has an ambiguous or unknown reference. In an issue tracker's
    export, which may be partial, an unknown reference is only a warning.
    """
    index = Lookup(plan.items)
    unfinished: set[Item | None] = set()
    for item in reversed(plan.items):
        if item.is_open or item in unfinished:
            unfinished.update((item, item.parent))
    resolved: dict[Item, list[Item]] = {item: [] for item in plan.items}
    for item in plan.items:
        for reference in item.after:
            matches = index.find(reference)
            if len(matches) == 1:
                if item not in ancestors(matches[0]):  # a parent already waits for its parts
                    resolved[item].append(matches[0])
                if item in unfinished and matches[0].skipped not in (None, DONE):
                    plan.warn(
                        item, f"does not wait for {matches[0].label}, which is skipped ({matches[0].skipped})"
                    )
            elif item in unfinished:
                plan.remarks.append(_unresolved(plan, item, str(reference), matches))
    return resolved


def hold_dependents(plan: Plan) -> None:
    """Skip the plan items that depend on, or are nested under, a deferred or blocked item.

    A deferred or blocked item is not enqueued. Its dependents would have nothing to wait for and would start
    too early.
    """
    held = [item for item in plan.items if item.skipped in vocabulary.HELD]
    index = Lookup(plan.items)
    parents = {item.parent for item in plan.items}
    waiting: dict[Item | None, list[Item]] = defaultdict(list)
    for item in plan.items:
        if item.is_group and item not in parents:
            continue  # it only marks the end of a phase
        waiting[item.parent].append(item)
        for reference in [*item.after, *item.follows]:
            matches = index.find(reference)
            if len(matches) == 1:
                waiting[matches[0]].append(item)
    for item in held:  # the list grows
        for other in waiting[item]:
            if not other.skipped:
                other.skipped = f"held back by {item.label}"
                held.append(other)


def ancestors(item: Item, count_max: int = 32) -> Iterator[Item]:
    """Yield up to `count_max` of an item's ancestors, starting with its parent.

    The limit avoids quadratic running time on deeply nested plans.
    """
    for _ in range(count_max):
        if item.parent is None:
            return
        item = item.parent
        yield item


def parents_first(items: Iterable[Item]) -> list[Item]:
    """Return the items with each parent before its first child. Raise `InvalidRequest` for a cycle."""
    chains = [[item, *ancestors(item, DEPTH_MAX + 1)] for item in items]
    if item := next((ancestry[0] for ancestry in chains if len(ancestry) > DEPTH_MAX + 1), None):
        raise InvalidRequest(
            f"{item.place}: the parents of {item.label} form a cycle, or have more than {DEPTH_MAX} levels"
        )
    return list(dict.fromkeys(member for ancestry in chains for member in reversed(ancestry)))


class Lookup:
    """Looks up a plan's items: first by exact key, then by key in any case, then by title in any case."""

    def __init__(self, items: Iterable[Item]) -> None:
        self._by_key: dict[str, list[Item]] = defaultdict(list)
        self._by_folded_key: dict[str, list[Item]] = defaultdict(list)
        self._by_title: dict[str, list[Item]] = defaultdict(list)
        for item in items:
            if item.key is not None:
                self._by_key[item.key].append(item)
                self._by_folded_key[_folded(item.key)].append(item)
            self._by_title[_folded(item.title)].append(item)

    def find(self, reference: Item | str) -> list[Item]:
        """Return the items that an element of `Item.after` may refer to."""
        if isinstance(reference, Item):
            return [reference]
        folded = _folded(reference)
        return self._by_key[reference] or self._by_folded_key[folded] or self._by_title[folded]


def _folded(text: str) -> str:
    return " ".join(unicodedata.normalize("NFC", text).casefold().split()).removeprefix("#")


def _unresolved(plan: Plan, item: Item, reference: str, matches: list[Item]) -> Remark:
    problem = f"{item.label} depends on {reference!r}"
    if matches:
        raise InvalidRequest(
            f"{item.place}: {problem}, which is ambiguous: it matches the items at {matches[0].place} and "
            f"{matches[1].place}. Give them different ids"
        )
    if not plan.is_excerpt:
        raise InvalidRequest(
            f"{item.place}: {problem}, but no item has that id or title. Correct or remove the reference"
        )
    return Remark(item.place, f"{problem}, which is not in this file, so it does not wait", is_warning=True)
