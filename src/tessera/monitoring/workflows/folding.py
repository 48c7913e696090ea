"""Collapse a workflow's similar tasks into groups ("folds"), so that its graph has a few dozen nodes.

A workflow is a set of tasks linked as parents, children or dependencies, and a `Member` is one of them. A
*stage* is a set of sibling tasks at the same depth of dependencies.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Hashable, Iterable, Mapping, Sequence
from itertools import groupby
from typing import Final, TypeVar

from msgspec import Struct

from tessera.monitoring.workflows.members import Member, by_urgency, counts

SINGLES_MAX: Final = 6  # tasks of one kind, side by side, that are not folded
STAGES_MAX: Final = 8  # the longest chain of dependencies that is not folded
BREADTH_MAX: Final = 8  # nodes side by side under one parent
NODES_MAX: Final = 40  # once there are more, the children of each node become one fold
PULLED_OUT_MAX: Final = 3  # urgent tasks that a fold lists by name

T = TypeVar("T", bound=Hashable)


class Node(Struct, eq=False):
    """A node in the workflow graph: one task, or a collapsed group of similar tasks (a "fold").

    For a group, `urgent` lists the first few tasks that have failed or are waiting for input.
    """

    members: list[Member]
    parent: Node | None
    counts: dict[str, int]
    urgent: list[Member]
    is_sequence: bool  # some members wait for others
    children: list[Node] = []
    dependencies: list[Node] = []

    @property
    def first(self) -> Member:
        """The oldest task in the node."""
        return self.members[0]

    @property
    def is_fold(self) -> bool:
        """True if this node of the workflow diagram stands for several tasks that were collapsed into one."""
        return len(self.members) > 1

    @property
    def depth(self) -> int:
        """The number of nodes above this one."""
        return 0 if self.parent is None else self.parent.depth + 1

    @property
    def state(self) -> str:
        """The most urgent state among the node's tasks, with "dead" the most urgent and "done" the least."""
        return next(reversed(self.counts))

    @property
    def kinds(self) -> str:
        """A label with the kinds of the node's tasks, such as "fetch, index and 3 more"."""
        kinds = list(dict.fromkeys(member.kind for member in self.members))
        return ", ".join(kinds[:2]) + (f" and {len(kinds) - 2:,} more" if kinds[2:] else "")


def fold(members: Sequence[Member]) -> list[Node]:
    """Turn a workflow's tasks into diagram nodes, collapsing groups of sibling tasks into single nodes.

    In the returned list, each node is followed by its descendants.
    """
    roots: list[Node] = []
    node_of: dict[Member, Node] = {}
    todo: deque[tuple[Node | None, list[Member]]] = deque([(None, [m for m in members if not m.parent])])
    total = 0
    while todo:
        parent, siblings = todo.popleft()
        nodes = group(siblings, parent) if total < NODES_MAX else [_node(siblings, parent)]
        (parent.children if parent else roots).extend(nodes)
        total += len(nodes)
        for node in nodes:
            node_of |= dict.fromkeys(node.members, node)
            if children := [child for member in node.members for child in member.children]:
                todo.append((node, children))
    outline = _outline(roots)
    for node in outline:
        needed = dict.fromkeys(node_of[other] for member in node.members for other in member.dependencies)
        node.dependencies = [other for other in needed if other is not node]
    return outline


def group(siblings: Sequence[Member], parent: Node | None = None) -> list[Node]:
    """Group sibling tasks into graph nodes, by their kind and their depth in the dependency graph."""
    nodes = []
    for stage, is_sequence in _stages(siblings):
        by_kind = defaultdict(list)
        for member in stage:
            by_kind[member.kind].append(member)
        folds = list(by_kind.values())
        singles_max = 1 if is_sequence or (parent and parent.is_fold) else SINGLES_MAX
        # Only kinds with many tasks are folded here, and the other tasks get a node each.
        mixed = [
            part
            for tasks in folds
            for part in ([tasks] if len(tasks) > singles_max else [[task] for task in tasks])
        ]
        # Take the most detailed layout that is narrow enough, or else make the whole stage one fold.
        choices = [mixed, folds]
        if is_sequence:
            choices = [folds] if len(folds) == 1 else []
        parts = next((parts for parts in choices if len(parts) <= BREADTH_MAX), [stage])
        nodes += [_node(part, parent, is_sequence=is_sequence) for part in parts]
    return nodes


def levels(before: Mapping[T, Iterable[T]]) -> dict[T, int]:
    """Return each node's depth in a dependency graph: the length of the longest path that leads to it.

    `before` maps each node to the nodes that precede it. A cycle is broken at the first of its nodes found.
    """
    level = dict.fromkeys(before, 0)
    unvisited_before = dict.fromkeys(before, 0)
    after = defaultdict(list)
    for item, others in before.items():
        for other in others:
            if other in level:
                after[other].append(item)
                unvisited_before[item] += 1
    # A topological sort. It starts at the nodes without predecessors, and then at those left in cycles.
    for first in [*(item for item in after if not unvisited_before[item]), *after]:
        todo = [first] if unvisited_before.pop(first, None) is not None else []
        while todo:
            item = todo.pop()
            for later in after.get(item, ()):
                if later in unvisited_before:
                    level[later] = max(level[later], level[item] + 1)
                    unvisited_before[later] -= 1
                    if not unvisited_before[later]:
                        del unvisited_before[later]
                        todo.append(later)
    return level


def _stages(siblings: Sequence[Member]) -> list[tuple[list[Member], bool]]:
    """Group tasks by dependency depth. If there are too many groups, merge neighboring ones.

    Return each group with a flag that is True if the group spans several depths.
    """
    by_level = defaultdict(list)
    for member, level in levels({member: member.dependencies for member in siblings}).items():
        by_level[level].append(member)
    ordered = [by_level[level] for level in sorted(by_level)]
    runs = [[stage] for stage in ordered]
    if len(runs) > STAGES_MAX:
        runs = [list(run) for _, run in groupby(ordered, lambda stage: {member.kind for member in stage})]
    if len(runs) > STAGES_MAX:
        size = -(-len(ordered) // STAGES_MAX)  # rounded up
        runs = [ordered[start : start + size] for start in range(0, len(ordered), size)]
    return [([member for stage in run for member in stage], len(run) > 1) for run in runs]


def _node(members: Sequence[Member], parent: Node | None, *, is_sequence: bool = False) -> Node:
    urgent = by_urgency(member for member in members if member.state in ("dead", "parked"))
    return Node(
        list(members),
        parent,
        counts(members),
        urgent[:PULLED_OUT_MAX] if len(members) > 1 else [],
        is_sequence,
    )


def _outline(nodes: Sequence[Node]) -> list[Node]:
    return [each for node in nodes for each in (node, *_outline(node.children))]
