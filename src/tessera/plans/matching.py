"""Match the items of a plan to the tasks that were created from them earlier.

`task_ids_by_name` finds an item's task by the name that a person types. `match` finds most items by their id.
Three kinds need more: items that have moved, items that an earlier release stored under another id, and
*namesakes*, which have the same file, headings, parents and title.

Namesakes are numbered in file order, and the number is part of the task id. Inserting, moving or removing one
would therefore give an item another item's task. They are compared with the stored tasks and renumbered, so
that each item keeps its task.

A task's *brief* is its input, which holds the `identity.Source` of its item. *Verbatim* sources have the ids
that earlier releases computed. Retrying a failed task (*requeuing*) creates a new task, its *successor*.
"""

from __future__ import annotations

import re
import string
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from itertools import count, product
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec import structs

from tessera.changes.change import LEFT_PLAN, Ending, Phase
from tessera.changes.lookups import all_changes
from tessera.changes.models import StoredChange
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items, all_pages
from tessera.core.states import ENDED_STATES
from tessera.library import Tessera
from tessera.plans import identity, numbering, tasks
from tessera.plans.model import DONE, Item, Plan
from tessera.queue.models import TaskView
from tessera.queue.state.removed_tasks import was_removed

_PLAN_TASK_ID: Final = re.compile(rf"{identity.ID_PREFIX}[0-9a-f]{{12}}")
_GENERATED_PREFIX: Final = "t_"
BriefOf = Callable[[str], Mapping[str, Any] | None]  # returns the brief of the task with this `Source.id`
_AFTER_BODY: Final = re.compile(r"\n\n(?:Section|Item|It is a part of): ")  # in a plan without a file
_KEY: Final = re.compile(r"^Item: (.+)", re.MULTILINE)
_ITEM_KEY: Final = re.compile(r"^Item: #?(\d+)$", re.MULTILINE)  # in a task's instructions
REASONS: Final = {  # for which a plan cancels a task
    Ending.REPLACED: "Replaced by a newer version from its plan",
    Ending.CLOSED_IN_PLAN: "Its item in the plan is no longer open",
}


class StoredTasks:
    """An in-memory snapshot of the tasks in a queue."""

    def __init__(self, store: Tessera, queue: str) -> None:
        self._store = store
        self.by_id = {task.task_id: task for task in _all_tasks(store, queue)}  # oldest first
        self._successors = {task.requeued_from: task for task in self.by_id.values() if task.requeued_from}
        changes = all_changes(store, queue) if self.by_id else ()
        self.changes: dict[str, StoredChange] = {name: each for each in changes for name in each.task_ids}
        follow_ups = {task_id for task_id, each in self.changes.items() if each.change.follows}
        own = (task for task in self.by_id.values() if task.task_id not in follow_ups)
        self.from_plans = list(filter(_is_from_plan, own))

    def latest(self, task_id: str) -> TaskView | None:
        """Return the task `task_id`, or its newest replacement if it was requeued.

        Return None if the task is not stored.
        """
        found = self.changes.get(task_id)
        if found and found.task.task_id in self.by_id:
            task_id = found.task.task_id
        task = self._successors.get(task_id) or self.by_id.get(task_id)
        while task is not None and task.task_id in self._successors:
            task = self._successors[task.task_id]
        return task

    def unfinished(self, task_id: str) -> TaskView | None:
        """Return the task `task_id` or its newest replacement, or None if that has ended."""
        task = self.latest(task_id)
        return task if task and task.state not in ENDED_STATES else None

    def ending(self, task: TaskView) -> Ending | None:
        """Return how a change has ended. Any other task has no ending."""
        found = self.changes.get(task.task_id)
        return found.change.ending if found else None

    def has_left_plan(self, task: TaskView) -> bool:
        """Return True if a task was cancelled because its item was edited or closed."""
        if task.task_id in self.changes:
            return self.ending(task) in LEFT_PLAN
        return task.cancel_reason in REASONS.values()

    def is_past_first_run(self, task: TaskView) -> bool:
        """Return True if a task is a change whose first agent has finished or was redirected."""
        found = self.changes.get(task.task_id)
        return found is not None and (found.change.phase is not Phase.WORKING or found.change.round > 0)

    def is_taken(self, task_id: str) -> bool:
        """Return True if `task_id` is in use in any queue, or was used by a task that has been deleted."""
        if task_id not in self.by_id:
            try:
                self.by_id[task_id] = self._store.task(task_id, follow=True)
            except NotFound as error:
                return was_removed(error)
        return True


def match(
    plan: Plan, stored: StoredTasks, *, with_done: bool = False
) -> tuple[dict[Item, str], dict[Item, identity.Source]]:
    """Return the id of each item's existing task, if it has one, and every item's `Source`.

    An item that was moved within the plan file, or to another file, is matched by its title. A warning about
    the move is added to `plan`. Removed tasks are looked up for open items, and `with_done` for ticked ones.
    """
    unmatched = {  # by source id: the source and the id of its newest task
        source.id: (source, task.task_id)
        for task in stored.from_plans
        if (source := identity.source_in(task.brief))
    }
    recorded = {task.task_id for task in stored.from_plans if identity.SOURCE in task.brief}

    def brief_of(source_id: str) -> dict[str, Any] | None:
        task = stored.latest(unmatched[source_id][1]) if source_id in unmatched else None
        return task.brief if task else None

    @cache
    def is_taken(source_id: str) -> bool:
        return source_id not in recorded and stored.is_taken(source_id)

    sources, verbatim = (
        renumber_namesakes(plan, identity.named_sources(plan, verbatim=is_verbatim), brief_of, is_taken)
        for is_verbatim in (False, True)
    )
    earlier = [*verbatim.items()]
    new_items = {item for item, source in sources.items() if source.id not in unmatched}
    checkouts = _former_checkouts(plan, [source for source, _ in unmatched.values()])
    for checkout, is_verbatim in product(checkouts, (True, False)):
        named = identity.named_sources(plan, verbatim=is_verbatim, checkout=checkout)
        former = renumber_namesakes(plan, named, brief_of, is_taken)
        earlier += [(item, source) for item, source in former.items() if item in new_items]
    wanted = {item for item in sources if item.is_open or (with_done and item.skipped == DONE)}
    task_ids: dict[Item, str] = {}
    current = {source.id for source in sources.values()}
    # Earlier ids are tried first, unless they are now another item's.
    earlier_ids = [(item, source) for item, source in earlier if source.id not in current]
    for item, source in (*earlier_ids, *sources.items()):
        if item not in task_ids and source.id in unmatched:
            task_ids[item] = unmatched.pop(source.id)[1]
        elif item not in task_ids and item in wanted and is_taken(source.id):
            task_ids[item] = source.id
    # In a tracker's export, another key is another issue, even if it has the same title.
    movable = [item for item in sources if item not in task_ids and not (plan.is_excerpt and item.key)]
    for is_open in (True, False):  # an item is often moved when it is ticked
        missing = {item: sources[item] for item in movable if item.is_open is is_open and not item.is_group}
        taken = set(task_ids.values())
        spare = [(source, task_id) for source, task_id in unmatched.values() if task_id not in taken]
        task_ids |= _moved(plan, missing, spare, stored)
    task_ids |= _legacy(plan, [item for item in sources if item.is_open and item not in task_ids], stored)
    return task_ids | _replacements(plan, task_ids, stored), sources


def _former_checkouts(plan: Plan, stored: Sequence[identity.Source]) -> list[str]:
    """Return the other repositories that a plan may have been in, with "" for none.

    Creating or removing a repository around a plan changes the names of its files, and so its items' ids.
    """
    checkouts = {source.checkout for source in stored if source.checkout}
    if plan.checkout or any(Path(source.file).is_absolute() for source in stored):
        checkouts.add("")
    return sorted(checkouts - {plan.checkout or None})


def _replacements(plan: Plan, task_ids: dict[Item, str], stored: StoredTasks) -> dict[Item, str]:
    """Return the newest task of each item whose task in `task_ids` has been removed."""
    newest = {item: task_id for item, task_id in task_ids.items() if stored.latest(task_id) is None}
    sources = identity.sources_of(plan) if newest else {}
    for item in newest:
        while stored.is_taken(task_id := identity.replacement_id(sources[item].id, newest[item])):
            newest[item] = task_id
    return newest


def stored_unasked(store: Tessera, plan: Plan, queue: str) -> set[Item]:
    """Return the items that have, or once had, a task for which the user did not choose a format."""
    stored = StoredTasks(store, queue)
    chosen = {
        task.task_id
        for task in stored.from_plans
        if (source := identity.source_in(task.brief)) and source.format
    }
    return {
        item for item, task_id in match(replace(plan, remarks=[]), stored)[0].items() if task_id not in chosen
    }


def earlier_parts(
    plan: Plan, stored: StoredTasks, claimed: Collection[str]
) -> dict[Item, dict[Item, str | None]]:
    """Find the items whose steps were separate tasks in an earlier reading of the plan.

    Map each of them to its list items, and those to their task ids. An item without a task is left out if
    it is finished, and otherwise maps to None. `claimed` are the ids of the tasks of the plan's own items.
    """
    task_ids = match(replace(plan, items=plan.list_items, remarks=[]), stored)[0] if plan.list_items else {}
    task_ids = {item: task_id for item, task_id in task_ids.items() if task_id not in claimed}
    owners = {line: item for item in plan.items for span in item.spans for line in span} if task_ids else {}
    parts: dict[Item, dict[Item, str | None]] = defaultdict(dict)
    for part in plan.list_items:
        owner = owners.get(part.place.line)
        if owner and (part.is_open or part in task_ids):
            parts[owner][part] = task_ids.get(part)
    return {item: ids for item, ids in parts.items() if any(ids.values())}


def _moved(
    plan: Plan,
    missing: dict[Item, identity.Source],
    unmatched: list[tuple[identity.Source, str]],
    stored: StoredTasks,
) -> dict[Item, str]:
    """Find the task ids of plan items that were moved to another heading, parent or file.

    Moving an item changes its computed id. So the items whose id matched no task (`missing`) are paired by
    title with the tasks that matched no item (`unmatched`).
    """
    if not missing or not unmatched:
        return {}
    names = identity.Names(plan)
    texts = {line.strip("# ") for line in plan.text.split("\n")}
    texts |= {text for item in plan.items for text in item.headings[-1:]}
    headings = {"", *map(identity.text_digest, texts), *map(names.digest, texts)}
    former_name = _former_name(missing, [source for source, _ in unmatched])
    candidates: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    for source, task_id in reversed(unmatched):
        title, section = names.digests_in(stored.by_id[task_id].brief)  # the source may be verbatim
        # If its heading is gone, one section has replaced another.
        sections = {source.section, section, *([""] if source.heading in headings else [])}
        for key in product([source.file], {source.title, title}, sections):
            candidates[key].append(task_id)
    traits_of = cache(lambda task_id: Traits.of_brief(stored.by_id[task_id].brief))
    item_by_task: dict[str, Item] = {}
    for is_same_section in (True, False):
        matched = set(item_by_task.values())
        for item, source in missing.items():
            ids = candidates[
                former_name or source.file, source.title, source.section if is_same_section else ""
            ]
            while ids and ids[-1] in item_by_task:
                ids.pop()
            if ids and item not in matched:
                item_traits = Traits.of_item(item, source)
                for task_id in reversed(ids):
                    if task_id not in item_by_task and not item_traits.excludes(traits_of(task_id)):
                        item_by_task[task_id] = item
                        break
    for task_id, item in item_by_task.items():
        if item.is_open:
            plan.warn(item, f"seems to have moved, and is still the task {task_id}. Reword it for a new task")
    return {item: task_id for task_id, item in item_by_task.items()}


def _former_name(missing: dict[Item, identity.Source], unmatched: Sequence[identity.Source]) -> str | None:
    """Detect a renamed plan file, and return its old name or None.

    `missing` and `unmatched` are the plan items and stored tasks that could not be matched by id. A file
    counts as renamed if it no longer exists and its tasks have the same titles and sections as most of
    `missing`.
    """
    wanted = {(source.section, source.title) for source in missing.values()}
    shared = Counter(source.file for source in unmatched if (source.section, source.title) in wanted)
    root = identity.repository_of(Path(next(iter(missing)).place.file).resolve()) or Path.cwd()
    files = (file for file, count in shared.most_common() if count > max(1, len(missing) / 2))
    return next((file for file in files if not (root / file).exists()), None)


def _legacy(plan: Plan, missing: Sequence[Item], stored: StoredTasks) -> dict[Item, str]:
    """Map the plan items in `missing` to the ids of tasks that earlier Tessera releases created.

    Those releases created a single task for identical items. Unless that task is done, only the first of the
    items is mapped to it.
    """
    by_line = identity.legacy_items_by_line(plan.text) if missing else {}
    items_per_line = Counter(item.place.line for item in plan.items if not item.is_group)
    listed = {old.task_id for old in by_line.values()}
    edited = {
        identity.legacy_outline(str(task.brief.get("do"))): task.task_id
        for task in stored.from_plans
        if identity.SOURCE not in task.brief and task.task_id not in listed
    }
    first: dict[str, Item] = {}
    task_ids: dict[Item, str] = {}
    for item in missing:
        old = by_line.get(item.place.line)
        if old is None or items_per_line[item.place.line] > 1 or not _has_title(old.text, item):
            continue
        task_id = (
            old.task_id
            if stored.is_taken(old.task_id)
            else edited.get(identity.legacy_outline(old.instructions))
        )
        task = stored.by_id.get(task_id or "")
        if task_id is None or (task and identity.SOURCE in task.brief):
            continue
        other = first.setdefault(task_id, item)
        latest = stored.latest(task_id)
        if other is item or (other.headings == item.headings and (latest is None or latest.state == "done")):
            task_ids[item] = task_id
    return task_ids


def _is_from_plan(task: TaskView) -> bool:
    """Return True if `task` was created from a plan item.

    A copy made by requeuing does not count while the original task is still stored.
    """
    if task.task_id.startswith(_GENERATED_PREFIX):
        return identity.SOURCE in task.brief and task.requeued_from is None
    return bool(_PLAN_TASK_ID.fullmatch(task.task_id))


def _has_title(text: str, item: Item) -> bool:
    """Return True if `text` contains the first two words of the plan item's title.

    This is a quick check that `text`, which comes from the legacy parser, describes the same item.
    """
    return all(word in text for word in re.findall(r"[A-Za-z]+", item.title)[:2])


def _all_tasks(store: Tessera, queue: str) -> Iterator[TaskView]:
    with suppress(NotFound):  # the queue has not been created yet
        yield from all_items(store.tasks, queue, limit=PAGE_MAX)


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
        origin, _, parents = text[len(body) :].partition(identity.PART_OF)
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


def renumber_namesakes(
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
            for item, source_id in _namesake_ids(plan, name, group, brief_of, is_taken).items():
                sources[item] = structs.replace(sources[item], id=source_id)
    return sources


def _namesake_ids(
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
    ids_by_item = _pair_namesakes(group, stored)
    _warn_if_doubtful(plan, group, ids_by_item, stored)
    default_ids = {item: source.id for item, source in group.items() if item not in ids_by_item}
    ids_by_item |= {item: source_id for item, source_id in default_ids.items() if source_id not in stored}
    used = {*stored, *ids_by_item.values()}
    ids = (identity.id_of(name, number) for number in count(1))
    unused = (candidate for candidate in ids if candidate not in used and not brief_of(candidate))
    displaced = sorted(
        (item for item in default_ids if item not in ids_by_item), key=lambda item: not item.is_open
    )
    return ids_by_item | dict(zip(displaced, unused, strict=False))  # open items first, which leaves no gaps


def _pair_namesakes(group: dict[Item, identity.Source], stored: dict[str, Traits | None]) -> dict[Item, str]:
    """Pair namesakes with the ids in `stored`: by their traits where possible, and otherwise by order."""
    items = {item: Traits.of_item(item, source) for item, source in group.items()}
    unpaired = dict(stored)
    ids_by_item = dict[Item, str]()

    def pair(alike: list[Item], ids: list[str]) -> None:
        if len(alike) != len(ids):  # their order proves nothing, so first keep the numbers that they have
            offered = set(ids)
            take((item, group[item].id) for item in alike if group[item].id in offered)
        take(zip([item for item in alike if item in items], filter(unpaired.__contains__, ids), strict=False))

    def take(pairs: Iterable[tuple[Item, str]]) -> None:
        for item, source_id in pairs:
            if not items[item].excludes(unpaired[source_id]):
                ids_by_item[item] = source_id
                del items[item], unpaired[source_id]

    for evidence in _EVIDENCE:
        shared: dict[object, tuple[list[Item], list[str]]] = defaultdict(lambda: ([], []))
        for item, item_traits in items.items():
            shared[evidence(item_traits)][0].append(item)
        for source_id, traits in unpaired.items():
            if traits and (value := evidence(traits)):
                shared[value][1].append(source_id)
        for alike, ids in shared.values():
            pair(alike, ids)
    pair(list(items), [source.id for source in group.values() if source.id in unpaired])
    return ids_by_item


def _warn_if_doubtful(
    plan: Plan,
    group: dict[Item, identity.Source],
    ids_by_item: dict[Item, str],
    stored: dict[str, Traits | None],
) -> None:
    """Warn if an open item got a task that may belong to a ticked namesake, which got none."""
    ticked = {
        Traits.of_item(item, source): item
        for item, source in group.items()
        if item.skipped == DONE and item not in ids_by_item
    }
    for item, source_id in ids_by_item.items() if ticked else ():
        traits = stored[source_id]
        other = ticked.get(traits) if traits else next(iter(ticked.values()))
        if other and item.is_open and item.place < other.place:
            plan.warn(
                item,
                f"cannot be told apart from line {other.place.line}, and counts as the earlier task. "
                "Reword it for a new task",
            )


def task_ids_by_name(store: Tessera, name: str) -> list[str]:
    """Return the newest task of each item that `name` may mean. An `id=` takes precedence.

    A number may be written as `#8` or `8`. The latter raises `NotFound` if it could mean something else.
    """
    tasks = [
        task
        for queue in store.queues()
        if store.find_tasks(limit=1, queue=queue.name, id_prefix=identity.ID_PREFIX).tasks
        for task in StoredTasks(store, queue.name).by_id.values()
    ]
    items = [(task, source) for task in tasks if (source := identity.source_in(task.brief))]
    if named := {source.id: task.task_id for task, source in items if source.key == name}:
        return list(named.values())
    number = name.removeprefix("#")
    numbered = {  # moving an item changes its id, but not its title
        (task.queue, source.title): task.task_id
        for task, source in items
        if source.number and str(source.number) == number
    }
    if not numbered:
        return []
    advice = f"For the task that the plan's preview calls #{number}, write '#{number}' with the quotes"
    if name == number and any(_counts_differently(task, number) for task, _ in items):
        raise NotFound(f"{number} is ambiguous, because a plan has numbers of its own. {advice}")
    if name == number and _has_numeric_ids(store):
        raise NotFound(f"the task does not exist: no task has the id {number}. {advice}")
    return [
        *numbered.values(),
        *(issue_task.task_id for issue_task in tasks if issue_task.task_id.endswith(f"-issue-{number}")),
    ]


def number_names(task: TaskView) -> tuple[str, ...]:
    """Return the ways to write the number of a plan item's task, if it has one."""
    number = str(identity.number_in(task.brief))
    if number == "0":
        return ()
    return (f"#{number}",) if _counts_differently(task, number) else (f"#{number}", number)


def _has_numeric_ids(store: Tessera) -> bool:
    """Return True if the id of any task is a number, such as that of an order."""
    return any(
        task.task_id.isdecimal()
        for digit in string.digits
        for page in all_pages(store.find_tasks, id_prefix=digit, limit=PAGE_MAX)
        for task in page.tasks
    )


def _counts_differently(task: TaskView, number: str) -> bool:
    """Return True if an item has two different numbers, one of which is `number`."""
    text = str(task.brief.get("do"))
    source = identity.source_in(task.brief)
    key = source.key if source else ""
    written = [key, numbering.parts(text.partition("\n")[0]).value, *_ITEM_KEY.findall(text)]
    numbers = {
        str(identity.number_in(task.brief)),
        *(value.lstrip("0") for value in written if value.isdecimal()),
    }
    return number in numbers and len(numbers) > 1
