"""Resolve the keys and titles by which the items of a plan refer to each other."""

from __future__ import annotations

import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.plans import vocabulary
from tessera.plans.model import DONE, Item, Plan, Remark

DEPTH_MAX: Final = 50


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
            found = index.find(reference)
            if len(found) == 1:
                if item not in ancestors(found[0]):  # a parent already waits for its parts
                    resolved[item].append(found[0])
                if item in unfinished and found[0].skipped not in (None, DONE):
                    plan.warn(
                        item, f"does not wait for {found[0].label}, which is skipped ({found[0].skipped})"
                    )
            elif item in unfinished:
                plan.remarks.append(_unresolved(plan, item, str(reference), found))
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
            found = index.find(reference)
            if len(found) == 1:
                waiting[found[0]].append(item)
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
    families = [[item, *ancestors(item, DEPTH_MAX + 1)] for item in items]
    if item := next((family[0] for family in families if len(family) > DEPTH_MAX + 1), None):
        raise InvalidRequest(
            f"{item.place}: the parents of {item.label} form a cycle, or have more than {DEPTH_MAX} levels"
        )
    return list(dict.fromkeys(each for family in families for each in reversed(family)))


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


def _unresolved(plan: Plan, item: Item, reference: str, found: list[Item]) -> Remark:
    problem = f"{item.label} depends on {reference!r}"
    if found:
        raise InvalidRequest(
            f"{item.place}: {problem}, which is ambiguous: it matches the items at {found[0].place} and "
            f"{found[1].place}. Give them different ids"
        )
    if not plan.is_excerpt:
        raise InvalidRequest(
            f"{item.place}: {problem}, but no item has that id or title. Correct or remove the reference"
        )
    return Remark(item.place, f"{problem}, which is not in this file, so it does not wait", is_warning=True)
