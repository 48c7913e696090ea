"""The `tasks.md` format of GitHub's spec-kit: `- [ ] T012 [P] [US1] text` under phase headings.

Phases run in order, but consecutive "User Story" phases run concurrently. Within a phase, tasks run in order,
but consecutive tasks tagged `[P]` (parallel) run concurrently.
"""

from __future__ import annotations

import re
from collections import defaultdict
from itertools import pairwise
from typing import Final

from tessera.plans.graph import ancestors
from tessera.plans.markdown import dependencies, items
from tessera.plans.markdown.document import Document, Entry, Section
from tessera.plans.model import Item, Plan

NAME: Final = "spec-kit"
_TASK: Final = re.compile(r"[*`~\[]{0,4}T\d{3}")
_PHASE: Final = re.compile(r"\W*+(?:phase|fase)\b", re.I)
_STORY: Final = re.compile(r"\b(?:User Story |US-?|Story )(\d{1,3})\b")
_STORY_TAG: Final = re.compile(r"\[US(\d{1,3})\]")
_TESTS: Final = re.compile(r"\W*+Tests?\b")
_DEPENDENCIES: Final = re.compile(r"\bdependenc", re.I)
_WAITS: Final = re.compile(
    r"\b(?:depends? on|after|requires|blocked by|builds on|extends)\b(?=([^.;]{0,200}))", re.I
)
_HEDGE: Final = re.compile(
    r"\b(?:no|not|may|independent\w*|parallel|but|or|because)\b| [-\u2013\u2014] ", re.I
)
_RUN_MAX: Final = 50  # parallel tasks that others wait for directly, without a placeholder
_RELATION: Final = re.compile(r"\b(?:(depends? on|requires?|after)|blocks?|before)\b|→", re.I)


def matches(document: Document) -> bool:
    """Return True if the file looks like a spec-kit task list.

    More than a third of the top-level checkboxes must have an id such as T001. The file must also have
    "Phase" headings, or tags such as `[P]` (parallel) or `[US1]` (user story).
    """
    top = [entry for entry in document.boxes if entry.parent is None or entry.parent.mark is None]
    tasks = [entry for entry in top if _TASK.match(entry.text)]
    has_order = any("[P]" in entry.text or "[US" in entry.text for entry in tasks) or any(
        _PHASE.match(section.title) for section in document.sections
    )
    return has_order and 3 * len(tasks) > len(top)


def read(document: Document) -> Plan:
    """Read a spec-kit `tasks.md` file into a plan, with one group of tasks for each phase heading."""
    by_entry = items.of_boxes(document)
    items.report_ignored(document, by_entry, has_notes=True)
    starts: dict[Section, int] = {}  # one warning for each section
    has_tasks = {entry.section for entry in by_entry if _TASK.match(entry.text)}
    for entry, item in by_entry.items():
        if has_tasks and entry.section not in has_tasks and not item.skipped and not item.is_group:
            item.skipped = "not a numbered task"
            document.warn(
                starts.setdefault(entry.section, entry.line),
                "This section has no task ids, so it is skipped. To run an item, number it like T099.",
            )
    tasks = items.finish(document, by_entry)
    phases = _phases(document, by_entry)
    stories = _order_phases(phases)
    _read_dependency_notes(document, by_entry, stories)
    barriers = [barrier for members in phases.values() for barrier in _order_tasks(document, members)]
    return Plan(NAME, sorted([*phases, *barriers, *tasks], key=lambda item: item.place.line))


def _phases(document: Document, by_entry: dict[Entry, Item]) -> dict[Item, list[Item]]:
    """Create a parent item for each phase (a section such as "Phase 1: Setup") to group its tasks.

    Return a map from each parent item to its unfinished top-level tasks.
    """
    below = items.loose_text(document, by_entry)
    sections: dict[Section, list[Item]] = defaultdict(list)
    for entry, item in by_entry.items():
        if item.parent is None:
            sections[next(filter(_is_phase, entry.section.lineage))].append(item)
    phases: dict[Item, list[Item]] = {}
    has_open_parts = {item.parent for item in by_entry.values() if not item.skipped}
    for section, members in sections.items():
        phase = items.of_section(document, section, below.get(section, []), is_group=True)
        phase.title = phase.title or "Tasks"
        phases[phase] = [item for item in members if not item.skipped or item in has_open_parts]
        for item in members:
            item.parent = phase
    return phases


def _is_phase(section: Section) -> bool:
    return not section.parent or section.parent.level <= 1 or bool(_PHASE.match(section.title))


def _order_phases(phases: dict[Item, list[Item]]) -> dict[str, Item]:
    """Add dependencies so that the plan's phases (sections) run in order, except for user stories.

    Consecutive phases for different user stories run concurrently. Return a map from each story's number to
    its phase.
    """
    stories: dict[str, Item] = {}
    last_shared: list[Item] = []  # the latest phase that is not a story
    story_phases: list[Item] = []  # those that follow it
    for phase, members in phases.items():
        tags = {tag[1] if (tag := _STORY_TAG.search(item.title)) else None for item in members}
        named = _STORY.search(phase.title)
        is_tagged = len(tags) == 1 and not re.search(r"setup|foundation|polish", phase.title, re.I)
        story = named[1] if named else (tags.pop() if is_tagged else None)
        if not members:
            continue
        if story is None:
            phase.follows += story_phases or last_shared
            last_shared = [phase]
            story_phases = []
        else:
            phase.follows += [*last_shared, *([stories[story]] if story in stories else [])]
            story_phases.append(phase)
            stories[story] = phase
    return stories


def _read_dependency_notes(document: Document, by_entry: dict[Entry, Item], stories: dict[str, Item]) -> None:
    """Apply notes such as "US2 depends on US1" and "T004 blocks T005" from sections about dependencies."""
    index = dependencies.Index(list(by_entry.values()))
    notes = [(entry.section, entry.line, entry.text) for entry in document.entries if entry not in by_entry]
    notes += [
        (section, line, document.lines[line]) for section in document.sections for line in section.prose
    ]
    for section, line, text in notes:
        if not any(_DEPENDENCIES.search(title) for title in section.path[-2:]):
            continue
        for later, earlier in _story_order(text[:500], stories) + _task_order(text[:500], index):
            if earlier.place.line < later.place.line:
                if not later.skipped:
                    later.follows.append(earlier)
            elif earlier is not later and not earlier.skipped and not later.skipped:
                document.warn(
                    line,
                    "This note contradicts the order of the tasks, and is ignored. Reorder them to apply it.",
                )


def _story_order(text: str, stories: dict[str, Item]) -> list[tuple[Item, Item]]:
    """Parse text such as "US2 depends on US1" into (dependent, prerequisite) pairs of user stories."""
    pairs: list[tuple[str, str]] = []
    subject = _STORY.search(text)
    if subject and "→" not in text[: subject.start()]:
        for clause in _WAITS.finditer(text, subject.end()):
            if not re.search(r"\b(?:no|not|may|n't)\b[^.;]{0,12}$", text[: clause.start()], re.I):
                pairs += ((subject[1], other) for other in _STORY.findall(_HEDGE.split(clause[1])[0]))
    steps = [_STORY.findall(step) for step in text.split("→") if not _HEDGE.search(text)]
    pairs += ((after[0], before[-1]) for before, after in pairwise(steps) if before and after)
    return [
        (stories[later], stories[earlier])
        for later, earlier in pairs
        if later in stories and earlier in stories
    ]


def _task_order(text: str, index: dependencies.Index) -> list[tuple[Item, Item]]:
    """Parse text such as "T004 blocks T005" into (dependent, prerequisite) pairs of tasks."""
    relation = _RELATION.search(text)
    if relation is None or _HEDGE.search(text[: relation.start()]):
        return []
    left = [item for item in index.listed(text) if isinstance(item, Item)]
    right = [item for item in index.listed(text, relation.end()) if isinstance(item, Item)]
    later, earlier = (left, right) if relation[1] else (right, left)
    # Tasks without [P] already wait for everything above them.
    return [(one, other) for one in later[:50] if "[P]" in one.title for other in earlier[:50]]


def _order_tasks(document: Document, members: list[Item]) -> list[Item]:
    """Make each task of a phase wait for the previous task or batch of parallel (`[P]`) tasks.

    Return any placeholder items that were added. A placeholder stands for a very large batch, so that each
    task in the next batch needs one dependency instead of many.
    """
    barriers: list[Item] = []
    before: list[Item] = []
    parallel_batch: list[Item] = []
    postponed: set[Item] = set()  # these wait for a later task, which must not wait for them in turn
    for item in members:
        for other in [
            awaited
            for awaited in (*item.after, *item.follows)
            if isinstance(awaited, Item) and not awaited.skipped
        ]:
            if other.place.line > item.place.line and item.parent not in list(ancestors(other)):
                item.after.remove(other)
                document.stop(
                    item.place.line - 1,
                    f"The dependency on {other.key} cannot be met: it is in a later phase. Move this task.",
                )
            elif other.place.line > item.place.line or other in postponed:
                postponed.add(item)
        is_parallel = "[P]" in item.title
        if parallel_batch and (not is_parallel or (_is_test(parallel_batch[-1]) and not _is_test(item))):
            before, parallel_batch = parallel_batch, []
        if is_parallel and len(before) > _RUN_MAX:
            barriers.append(
                Item(item.place, "The tests above", follows=[*before], parent=item.parent, is_group=True)
            )
            before = barriers[-1:]
        item.follows += before
        if item not in postponed:
            if is_parallel:
                parallel_batch.append(item)
            else:
                before = [item]
    return barriers


def _is_test(item: Item) -> bool:
    """Return True if a task is under a heading for tests, which are written before the implementation."""
    return any(_TESTS.match(title) for title in item.headings[-2:])
