"""Tell apart plan items that have the same file, headings, parents and title.

Such namesakes are numbered in file order, and the number is part of the task id. Inserting, moving or
removing one would therefore give an item another item's task. This module compares the items with the stored
tasks, and reassigns the numbers so that each item keeps its task.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from itertools import count
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from tessera.plans import identity, legacy_ids, tasks
from tessera.plans.model import DONE, Item, Plan

BriefOf = Callable[[str], Mapping[str, Any] | None]  # returns the brief of the task with this `Source.id`

_AFTER_BODY: Final = re.compile(r"\n\n(?:Section|Item|It is a part of): ")  # in a plan without a file
_KEY: Final = re.compile(r"^Item: (.+)", re.MULTILINE)


class Traits(NamedTuple):
    """The parts of an item, or of its task, in which namesakes can differ."""

    key: str  # from `id=`
    body: str
    parents: str  # their titles and bodies

    @classmethod
    def of_item(cls, item: Item, source: identity.Source) -> Traits:
        """Return the traits of a plan item."""
        return cls._parse(tasks.instructions(item, source.file), source.file)._replace(key=source.key)

    @classmethod
    def of_brief(cls, brief: Mapping[str, Any] | None) -> Traits | None:
        """Return the traits of a task's item when it was stored, or None if `brief` does not name an item."""
        if brief is None or (source := identity.source_in(brief)) is None:
            return None
        traits = cls._parse(str(brief.get("do")), source.file)
        return traits._replace(key=source.key or traits.key)  # earlier releases have it only in the text

    @classmethod
    def _parse(cls, instructions: str, file: str) -> Traits:
        text = "\n" + instructions.partition("\n")[2].partition(f"\n\n{tasks.BACKGROUND}")[0]
        body = text.partition(f"\n\nPlan: {file} (")[0] if file else _AFTER_BODY.split(text)[0]
        origin, _, parents = text[len(body) :].partition(legacy_ids.PART_OF)
        lines = (" ".join(line.split()) for line in body.split("\n"))
        return cls("".join(_KEY.findall(origin)), "\n".join(filter(None, lines)), parents)

    def excludes(self, stored: Traits | None) -> bool:
        """Return True if both the `id=` and the body were replaced. Either alone may be just an edit."""
        if stored is None or not (self.key and stored.key):
            return False
        return self.key != stored.key and stored.body not in self.body


# What an item must share with a task, strongest evidence first. An empty value is no evidence.
_EVIDENCE: Final[tuple[Callable[[Traits], object], ...]] = (
    lambda traits: traits.key,
    lambda traits: (traits.body, traits.parents),
    lambda traits: (traits.body,),
    lambda traits: traits.body.partition("\n")[0],  # notes were added below it
)


def renumbered(
    plan: Plan,
    named: Iterable[tuple[Item, str, identity.Source]],
    brief_of: BriefOf,
    is_taken: Callable[[str], bool] = lambda _: False,
) -> dict[Item, identity.Source]:
    """Return the sources from `identity.named_sources`, with the ids under which their tasks are stored.

    An item without a task gets an unused id. `is_taken` reports the ids that are in use although `brief_of`
    does not know them, as after retention. A doubtful match adds a warning to `plan`.
    """
    sources: dict[Item, identity.Source] = {}
    groups: dict[str, dict[Item, identity.Source]] = defaultdict(dict)
    for item, name, source in named:
        sources[item] = groups[name][item] = source
    for name, group in groups.items():
        has_key = any(source.key for source in group.values())
        if len(group) > 1 or has_key or brief_of(identity.id_of(name, 2)):
            for item, source_id in _ids(plan, name, group, brief_of, is_taken).items():
                sources[item] = replace(sources[item], id=source_id)
    return sources


def _ids(
    plan: Plan,
    name: str,
    group: dict[Item, identity.Source],
    brief_of: BriefOf,
    is_taken: Callable[[str], bool],
) -> dict[Item, str]:
    """Return an id for each item of one group of namesakes."""
    stored: dict[str, Traits | None] = {}
    for number in count(1):
        source_id = identity.id_of(name, number)
        brief = brief_of(source_id)
        traits = Traits.of_brief(brief)
        if number <= len(group):
            if brief or (len(group) > 1 and is_taken(source_id)):
                stored[source_id] = traits
        elif not brief:
            break
        elif traits and any(traits):  # otherwise it cannot be recognized, and its item may have moved
            stored[source_id] = traits
    if not stored:
        return {}
    found = _matches(group, stored)
    _warn_if_doubtful(plan, group, found, stored)
    own = {item: source.id for item, source in group.items() if item not in found}
    found |= {item: source_id for item, source_id in own.items() if source_id not in stored}
    used = {*stored, *found.values()}
    ids = (identity.id_of(name, number) for number in count(1))
    unused = (each for each in ids if each not in used and not brief_of(each))
    displaced = sorted((item for item in own if item not in found), key=lambda item: not item.is_open)
    return found | dict(zip(displaced, unused, strict=False))  # open items first, which leaves no gaps


def _matches(group: dict[Item, identity.Source], stored: dict[str, Traits | None]) -> dict[Item, str]:
    """Pair namesakes with the ids in `stored`: by their traits where possible, and otherwise by order."""
    items = {item: Traits.of_item(item, source) for item, source in group.items()}
    left = dict(stored)
    found = dict[Item, str]()

    def pair(alike: list[Item], ids: list[str]) -> None:
        if len(alike) != len(ids):  # their order proves nothing, so first keep the numbers that they have
            offered = set(ids)
            take((item, group[item].id) for item in alike if group[item].id in offered)
        take(zip([item for item in alike if item in items], filter(left.__contains__, ids), strict=False))

    def take(pairs: Iterable[tuple[Item, str]]) -> None:
        for item, source_id in pairs:
            if not items[item].excludes(left[source_id]):
                found[item] = source_id
                del items[item], left[source_id]

    for evidence in _EVIDENCE:
        shared: dict[object, tuple[list[Item], list[str]]] = defaultdict(lambda: ([], []))
        for item, own in items.items():
            shared[evidence(own)][0].append(item)
        for source_id, traits in left.items():
            if traits and (value := evidence(traits)):
                shared[value][1].append(source_id)
        for alike, ids in shared.values():
            pair(alike, ids)
    pair(list(items), [source.id for source in group.values() if source.id in left])
    return found


def _warn_if_doubtful(
    plan: Plan, group: dict[Item, identity.Source], found: dict[Item, str], stored: dict[str, Traits | None]
) -> None:
    """Warn if an open item got a task that may belong to a ticked namesake, which got none."""
    ticked = {
        Traits.of_item(item, source): item
        for item, source in group.items()
        if item.skipped == DONE and item not in found
    }
    for item, source_id in found.items() if ticked else ():
        traits = stored[source_id]
        other = ticked.get(traits) if traits else next(iter(ticked.values()))
        if other and item.is_open and item.place < other.place:
            plan.warn(
                item,
                f"cannot be told apart from line {other.place.line}, and counts as the earlier task. "
                "Reword it for a new task",
            )
