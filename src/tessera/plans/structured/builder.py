"""Assemble a plan (a to-do list) from an export's entries, which refer to each other by id, in any order.

An item's `skipped` is the reason why it gets no task, or None, and `after` has the items that it waits for.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from tessera.core.text.safe_text import shortened
from tessera.plans import graph, vocabulary
from tessera.plans.model import DONE, DROPPED, Item, Place, Plan, Remark


@dataclass
class Entry:
    """A plan item whose parent and dependencies are still unresolved ids or names."""

    item: Item
    parent: str = ""
    after: Sequence[str] = ()
    before: Sequence[str] = ()  # the entries that it blocks
    names: Sequence[str] = ()  # how others refer to it. Default: by its key
    is_epic: bool = False  # it is only a group if it has parts
    priority: str = ""  # a word such as "High"


class Builder:
    """Builds a `Plan` from the issues in an export, and collects warnings about them.

    References between issues are resolved in `finish`, so issues can be added in any order.
    """

    def __init__(self, format: str, *, is_excerpt: bool = False) -> None:
        self.plan = Plan(format, is_excerpt=is_excerpt)
        self._entries: list[Entry] = []
        self._warnings: set[str] = set()

    def add(self, entry: Entry) -> None:
        """Add an item to the plan.

        An item that would become a task but has no title is skipped, with a warning.
        """
        item = entry.item
        if entry.priority and not item.skipped:
            item.priority = self.priority(item.place, entry.priority)
        item.title = " ".join(item.title.split())
        if not item.title:
            item.title = item.key or "(no title)"
            if not item.skipped:
                item.skipped = "no title"
                self.warn(item.place, f"{item.title} is skipped because it has no title")
        self._entries.append(entry)

    def warn(self, place: Place, text: str, *, is_unclear: bool = False) -> None:
        """Add a warning to the plan, unless it already has one with the same text."""
        if text not in self._warnings:
            self._warnings.add(text)
            self.plan.remarks.append(Remark(place, text, is_warning=True, is_unclear=is_unclear))

    def skipped(self, place: Place, state: str, what: str = "status") -> str | None:
        """Return the reason to skip an item whose status is `state`, or None if the item should run.

        The meaning of an unknown status is guessed. If its items would run, that stops the plan.
        """
        meaning = vocabulary.state_of(state) if state else vocabulary.OPEN
        if meaning is None:
            meaning = vocabulary.likely_state_of(state) or vocabulary.OPEN
            text = f"unknown {what} {shortened(state, 40)!r}: its items are treated as {meaning}"
            self.warn(place, text, is_unclear=meaning == vocabulary.OPEN)
        return None if meaning == vocabulary.OPEN else meaning

    def priority(self, place: Place, word: str) -> int:
        """Return the task priority for a word such as "High". An unknown word gives 0 and a warning."""
        value = vocabulary.priority_of(word) if word else 0
        if value is None:
            self.warn(place, f"unknown priority {shortened(word, 40)!r}: it is treated as medium")
        return value or 0

    def finish(self) -> Plan:
        """Resolve each item's parent and dependencies, and return the plan.

        A dependency on an id that is not in the file stays in `Item.after` as a string.
        """
        named: dict[str, Item] = {}
        for entry in self._entries:
            for name in filter(None, entry.names or [entry.item.key or ""]):
                named.setdefault(name, entry.item)
        for entry in self._entries:
            self._link(entry, named)
        self.plan.items = graph.parents_first(entry.item for entry in self._entries)
        for item in self.plan.items:
            self._drop_links_to_parents(item)
            self._adjust_state(item)
        graph.hold_dependents(self.plan)
        parents = {item.parent for item in self.plan.items}
        for entry in self._entries:
            entry.item.is_group = entry.is_epic and entry.item in parents
        return self.plan

    def _link(self, entry: Entry, named: dict[str, Item]) -> None:
        item = entry.item
        item.after += [named.get(name, name) for name in entry.after]
        for name in entry.before:
            if name in named:
                named[name].after.append(item)
        if entry.parent:
            item.parent = named.get(entry.parent)
            if item.parent is None and not item.skipped:
                self.plan.remarks.append(Remark(item.place, f"the parent {entry.parent} is not in the file"))

    def _drop_links_to_parents(self, item: Item) -> None:
        """Remove duplicate dependencies from `item.after`, and dependencies on the item's ancestors.

        A parent waits for its children, so a child that depended on its parent would form a cycle.
        """
        ancestors = list(graph.ancestors(item, graph.DEPTH_MAX))
        if not item.skipped and any(other in ancestors for other in item.after):
            self.warn(item.place, f"{item.label} is blocked by its own parent: that link is ignored")
        item.after = [other for other in dict.fromkeys(item.after) if other not in ancestors]

    def _adjust_state(self, item: Item) -> None:
        """Update whether `item` is skipped, now that its parent and dependencies are known.

        - A "blocked" item with an unfinished dependency is not skipped, since its task will wait anyway.
        - An open item whose parent was cancelled is skipped as cancelled.
        """
        if item.skipped == vocabulary.BLOCKED and any(
            isinstance(other, Item) and other.skipped not in (DONE, DROPPED) for other in item.after
        ):
            item.skipped = None  # its dependencies hold it back
        if not item.skipped and item.parent and item.parent.skipped == DROPPED:
            item.skipped = DROPPED
        if item.skipped in (vocabulary.BLOCKED, vocabulary.IN_REVIEW):
            self.warn(item.place, f"items that are {item.skipped} are skipped: reopen them to run them")


def body(description: str, sections: Iterable[tuple[str, str]] = ()) -> str:
    """Join a description and labelled sections, leaving out empty ones."""
    labelled = (f"{label}:\n{text}" for label, text in sections if text)
    return "\n\n".join(filter(None, [description, *labelled]))
