"""Plans in which each task is a numbered section, such as `## Task 1: …` or `### Step 2: …`.

A document may number several things. A *series* is a run of sibling sections with the same word before their
numbers. That word, the heading above the series and the sections' content give it a rank. The series with the
highest rank holds the tasks.

A series' *units* are the sections that become tasks. A *tracking box* is a checkbox elsewhere in the file
that stands for a section, such as "[ ] Phase 2" in a summary.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from functools import cache
from typing import Final

from tessera.plans import numbering, settings, vocabulary
from tessera.plans.markdown import items, marks, tables
from tessera.plans.markdown.document import Document, Entry, Section, words
from tessera.plans.model import DONE, DROPPED, Item, Plan

NAME: Final = "task-headings"
_STATUS: Final = re.compile(r"[-*>\s]*+(?i:status|estado|statut|статус|状态)(?:\*\*)? ?[:\uff1a][*\s]*+(.*)")
_TITLE_PREFIX_CHARS: Final = 12  # of a section's title that a checkbox or table row must repeat
_BOX: Final = re.compile(r"\[([ xX])\] ")
_PATH: Final = re.compile(r"[\w-]\.(?:[a-z]{2,4}|[ch])(?:`|\]|:\d|$)|\w/[\w-]+\.[a-z]{1,4}\b", re.M)
VERB: Final = re.compile(
    r"\W*+(?:add|create|update|implement|remove|delete|fix|refactor|write|replace|move|rename|extract|build|"
    r"set|wire|make|extend|change|use|install|configure|migrate|convert|enable|support|modify|"
    r"optimi[sz]e|improve|integrate|document|verify|split|merge|upgrade|rewrite)\b",
    re.I,
)


def read(document: Document) -> Plan:
    """Return a plan with one item for each section, with its steps and criteria as the body, in order."""
    series = find_series(document)
    units = series[0].units if series else _commonest_level(document)
    trackers = tracking_boxes(document, units)
    table_states = states_in_tables(document, units)
    state_of = cache(lambda section: stated_state(document, section))
    by_entry: dict[Entry, Item] = {}
    for section in units:
        item = items.of_section(document, section, list(range(section.line + 1, section.end)), is_group=False)
        own_boxes = _deciding_boxes(boxes_in(document, section))
        outside_boxes = trackers.get(section, [])
        stated_states = (state_of(enclosing) for enclosing in section.lineage)
        item.skipped = (
            next(filter(None, stated_states), None)
            or _done_if_all_ticked(own_boxes)
            or _done_if_all_ticked(outside_boxes)
            or table_states.get(section)
        )
        item.spans = [
            range(section.line + 1, section.end + 1),
            *(items.span_of(box) for box in outside_boxes),
        ]
        item.step_boxes = [
            (box.line + 1, box.box) for box in own_boxes + outside_boxes if box.box and not box.mark
        ]
        marker = f"{numbering.parts(section.title).value}."
        by_entry[Entry(section.line, 0, marker, section.title, section)] = item
    _report_neighbours(document, units)
    return Plan(NAME, items.finish(document, by_entry), is_sequential=True)


def tracking_boxes(document: Document, sections: Sequence[Section]) -> dict[Section, list[Entry]]:
    """Find the checkboxes that stand for one of `sections`, such as "Phase 2" in a summary of the plan."""
    named = _by_name(sections)
    labels = {section: numbering.parts(section.title).label for section in sections}
    trackers: dict[Section, list[Entry]] = defaultdict(list)
    for box in document.boxes:
        if not marks.is_criterion(box) and (section := _named(named, box.text)):
            around = {labels[enclosing] for enclosing in box.section.lineage if enclosing in labels}
            # A release or a milestone may list its phases. In other sections, the checkboxes are steps.
            is_phase = numbering.parts(section.title).kind is numbering.Kind.PHASE
            if not around or (is_phase and labels[section] not in around):
                trackers[section].append(box)
    return trackers


def stated_state(document: Document, section: Section) -> str | None:
    """Return the reason to skip a section because of its heading or its `Status:` line, or None."""
    stop = section.children[0].line if section.children else section.end
    lines = (at for at in range(section.line if section.level else 0, stop) if at not in document.code)
    line, status = next(
        ((at, match[1]) for at in lines if (match := _STATUS.match(document.lines[at]))), (0, "")
    )
    state = marks.of_status(re.sub(r"^\W+(?=\w)", "", status))  # "✅ Approved" is not done
    if section.level and not section.is_title:
        title = settings.stripped(section.title)
        box = _BOX.match(section.title)
        is_ticked = box[1] != " " if box else "✅" in title and vocabulary.split_tag(title)[1] is None
        tagged = marks.of_text(title) or marks.of_text(numbering.parts(section.title).rest)
        return DONE if is_ticked else tagged or marks.of_heading(title) or state
    if state in (DONE, DROPPED):
        document.warn(line, f"This status marks the whole plan as {state}. Change it to run the plan.")
        return state
    return None


def _commonest_level(document: Document) -> list[Section]:
    """Return the sections of the level that has the most, without those that explain or verify."""
    levels: dict[int, list[Section]] = defaultdict(list)
    for section in document.sections[1:]:
        roles = {marks.role_of(enclosing.title) for enclosing in section.lineage if not enclosing.is_title}
        if not section.is_title and roles <= {None, marks.Role.WORK}:
            levels[section.level].append(section)
    return max(levels.values(), key=len, default=[])


def _deciding_boxes(boxes: list[Entry]) -> list[Entry]:
    """Return the checkboxes that show whether a section is finished: its steps, or else its criteria."""
    automatic = [box for box in boxes if "manual" not in words(f"{box.section.title} {box.label}")]
    return [box for box in boxes if not marks.is_criterion(box)] or automatic or boxes


def _done_if_all_ticked(boxes: list[Entry]) -> str | None:
    states = {marks.of_box(box.mark or "") for box in boxes}
    return DONE if DONE in states and states <= {DONE, DROPPED} else None


def _by_name(sections: Sequence[Section]) -> dict[object, Section | None]:
    """Index sections by their labelled numbers and their titles. An ambiguous name maps to None."""
    named: dict[object, Section | None] = {}
    for section in sections:
        number = numbering.parts(section.title)
        for name in ((number.label, number.value), (number.value, words(number.rest)[:_TITLE_PREFIX_CHARS])):
            named[name] = None if name in named else section
    return named


def _named(named: dict[object, Section | None], text: str) -> Section | None:
    if number := numbering.split(text):
        by_label = named.get((number.label, number.value)) if number.label else None
        return by_label or named.get((number.value, words(number.rest)[:_TITLE_PREFIX_CHARS]))
    return None


def states_in_tables(document: Document, units: Sequence[Section]) -> dict[Section, str | None]:
    """Find the table rows that give the status of one of `units`. Map each unit to the reason to skip it."""
    named = _by_name(units)
    rows = ((_named(named, title), state) for title, state in tables.states(document))
    return {section: state for section, state in rows if section}


def _report_neighbours(document: Document, units: Sequence[Section]) -> None:
    """Name the sections between and after the tasks that are not tasks, although they might be meant so."""
    holding = {section for unit in units for section in unit.lineage}
    first_by_parent = {unit.parent: unit for unit in reversed(units)}
    for parent, first in first_by_parent.items():
        for section in parent.children if parent else ():
            if section not in holding and section.line > first.line and not marks.role_of(section.title):
                is_nested = section.level > 2 and not (parent and parent.is_title)
                document.remark(
                    section.line,
                    f"'{section.title[:60]}' is background for the tasks. "
                    "To make it a task, number it like them.",
                    is_warning=is_nested or section.line < units[-1].line,
                )


class Rank(IntEnum):
    """How strong the evidence is that the sections of a series are work."""

    NONE = 0  # the outline of a document, or a list of risks or options
    POSSIBLE = 1
    LIKELY = 2
    PHASE = 3
    TASK = 4


@dataclass(eq=False)
class Series:
    """Sections that belong together, and the tasks in them.

    Attributes:
        sections: The outermost numbered sections. Their numbering may continue below several headings.
        units: Each of those sections, or its numbered subsections if it only groups them.
    """

    rank: Rank
    sections: list[Section] = field(default_factory=list)
    units: list[Section] = field(default_factory=list)

    @property
    def size(self) -> int:
        """The number of lines."""
        return sum(section.end - section.line for section in self.sections)

    @property
    def is_weak(self) -> bool:
        """False if the units are called tasks, or are changes in a phase, such as "1.2 Add the cache"."""
        changes = sum(
            bool(VERB.match(numbering.parts(unit.title).rest))
            for unit in set(self.units) - set(self.sections)
        )
        return self.rank < Rank.TASK and 3 * changes < 2 * len(self.units)


def find_series(document: Document) -> list[Series]:
    """Return the document's series, most plausible first."""
    finder = _Finder(document)
    all_series: list[Series] = []
    latest: dict[object, tuple[Series, set[str]]] = {}  # by label or rank: a series and its numbers so far
    for section in finder.ranked(document.sections[0]):
        rank = finder.ranks[section]
        number = numbering.parts(section.title)
        key = number.label if rank >= Rank.PHASE else rank
        is_repeated = key in latest and rank >= Rank.PHASE and number.value in latest[key][1]
        if key not in latest or (is_repeated and section.parent is not latest[key][0].sections[-1].parent):
            all_series.append(Series(rank))
            latest[key] = all_series[-1], set()
        series, values = latest[key]
        values.add(number.value)
        series.sections.append(section)
        series.units += finder.units(section)
        series.rank = max(series.rank, finder.ranks[series.units[-1]])
    return sorted(all_series, key=lambda series: (-series.rank, -series.size))


def boxes_in(document: Document, section: Section) -> list[Entry]:
    """Return the checkboxes of a section and its subsections."""
    start, stop = (
        bisect(document.boxes, at, key=lambda box: box.line) for at in (section.line, section.end - 1)
    )
    return document.boxes[start:stop]


def is_work(box: Entry) -> bool:
    """Return True if a checkbox could be a task: it is neither a criterion nor a part of another checkbox."""
    return not (box.parent and box.parent.mark is not None) and not marks.is_criterion(box)


class _Finder:
    """Ranks every section of a document."""

    def __init__(self, document: Document) -> None:
        self._document = document
        self._is_listed = set(document.sections).__contains__
        self.ranks: dict[Section, Rank] = defaultdict(lambda: Rank.NONE)
        self._rank_children(document.sections[0], None)
        # Steps that start again in each section are the parts of one change, whatever its heading says.
        stepped = {box.section for box in document.boxes if _is_first_step(box) and box.section.level}
        self.ranks |= {section: Rank.TASK for section in stepped if len(stepped) > 1 or self.ranks[section]}

    def ranked(self, parent: Section) -> Iterator[Section]:
        """Yield the outermost sections below `parent` that may be work."""
        for child in parent.children:
            yield from [child] if self.ranks[child] and self._is_listed(child) else self.ranked(child)

    def units(self, section: Section) -> list[Section]:
        """Return the tasks in a ranked section: its numbered subsections, or else the section itself."""
        inner = [] if self.ranks[section] is Rank.TASK else list(self.ranked(section))
        if not any(self.ranks[child] >= Rank.PHASE for child in inner):
            inner = [
                child
                for child in inner
                if numbering.parts(child.title).label or "." in numbering.parts(child.title).value
            ]
            # Sections that are numbered from "1." again, or are verified together, are mere steps.
            has_own_boxes = len(boxes_in(self._document, section)) > sum(
                len(boxes_in(self._document, child)) for child in inner
            )
            if has_own_boxes or 2 * Series(Rank.NONE, inner).size < section.end - section.line:
                inner = []
        return [unit for child in inner for unit in self.units(child)] or [section]

    def _rank_children(self, parent: Section, role: marks.Role | None) -> None:
        runs: dict[str, list[Section]] = defaultdict(list)
        for child in parent.children:
            number = numbering.parts(child.title)
            if number.value:
                runs[number.label].append(child)
        for run in runs.values():
            self.ranks |= dict.fromkeys(run, self._rank(run, role))
        for child in parent.children:
            child_role = None if child.is_title else marks.role_of(child.title)
            self._rank_children(
                child, marks.Role.WORK if self.ranks[child] > Rank.POSSIBLE else child_role or role
            )

    def _rank(self, run: list[Section], above: marks.Role | None) -> Rank:
        number = numbering.parts(run[0].title)
        if (
            number.kind is numbering.Kind.OTHER
            or above in (marks.Role.CRITERIA, marks.Role.CHECKS)
            or run[0].is_title
        ):
            return Rank.NONE
        if number.kind:
            return Rank.TASK if number.kind in (numbering.Kind.TASK, numbering.Kind.STEP) else Rank.PHASE
        roles = [marks.role_of(section.title) for section in run]
        explaining = sum(role in marks.EXPLAINING for role in roles)
        if above is marks.Role.WORK:
            is_series = len(run) > 1 or "." in number.value or not number.label
            return Rank.LIKELY if is_series and 2 * explaining < len(run) else Rank.NONE
        has_work_chapter = any(
            numbering.parts(child.title).kind for section in run for child in section.children
        )
        if above is marks.Role.BACKGROUND or explaining or has_work_chapter or len(run) < 2:
            return Rank.NONE
        # An outline would number its last chapter, such as "Verification", too.
        siblings = run[0].parent.children if run[0].parent else run
        is_verified = siblings[-1] is not run[-1] and marks.role_of(siblings[-1].title) is marks.Role.CHECKS
        changes = sum(map(self._describes_a_change, run))
        is_likely = is_verified or 3 * changes >= 2 * len(run) or marks.is_list(self._document)
        return Rank.LIKELY if (number.is_first if number.label else is_likely) else Rank.POSSIBLE

    def _describes_a_change(self, section: Section) -> bool:
        text = "\n".join(self._document.lines[section.line : section.end])
        return bool(VERB.match(numbering.parts(section.title).rest) or _PATH.search(text))


def _is_first_step(box: Entry) -> bool:
    number = numbering.split(box.text) if box.parent is None else None
    return number is not None and number.kind is numbering.Kind.STEP and number.is_first
