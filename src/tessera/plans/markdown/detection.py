"""Detect the format of a Markdown or text plan, and find reasons to doubt the result.

Such a reason is a `Doubt`. It never changes how the file is read: `plans.doubts` asks the user about it,
before any task is stored. The number of tasks alone is never a reason. See docs/decisions/plans.md.

A *series* is a run of numbered sections, and its *units* are those that would become tasks (see `sections`).
Throughout, `list_name` is the format that fits the file's checkboxes, table, lines or bullets.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import groupby
from typing import Final

from tessera.plans.markdown import (
    checklists,
    dependencies,
    items,
    marks,
    parser,
    plain_lists,
    sections,
    spec_kit,
    tables,
    tool_formats,
)
from tessera.plans.markdown.document import Document, Entry
from tessera.plans.model import WHOLE, Doubt, Item, Plan, Remark

# The first format that matches is used. A tool's own format is certain, but a list may only explain the work.
_TOOL_FORMATS: Final = {
    tool_formats.BACKLOG: tool_formats.is_backlog,
    tool_formats.TODOS: tool_formats.has_todos,
    tool_formats.TASK_ELEMENTS: tool_formats.has_task_elements,
    spec_kit.NAME: spec_kit.matches,
    tool_formats.KIRO: tool_formats.is_kiro,
}
_LIST_FORMATS: Final = {
    checklists.STEPS: checklists.is_step_list,
    checklists.CHECKLIST: checklists.is_checklist,
    tables.NAME: tables.matches,
    plain_lists.LINES: plain_lists.is_line_list,
    plain_lists.BULLETS: plain_lists.is_bullet_list,
}
_TASKS_PER_ODDITY_MAX: Final = 20  # rarer oddities are only warnings
_CONCURRENT_TASKS_MAX: Final = 23  # among prose; also the most steps that one change is assumed to have
_DETAILS_MAX: Final = 7  # bullets below a title of one or two words
_OUTPUT: Final = re.compile(
    r"^(?:Traceback \(|File \".*\", line|at \S+ ?\(.*:\d|[\w.]*(?:Error|Exception): |\$ |>>> |\.\. )|"
    r"(?:\{|\);)$"
)
_SENTENCES: Final = re.compile(r"\w{3}[.!?] +[^\Wa-z\d]|。\w")
_LEAD_IN: Final = re.compile(r"(?:it|this|these|they|the) .*|.* (?:can|should|must|will|includes?)", re.I)
_PREPARES: Final = re.compile(
    r"^\W*+(?:choose|pick|select|decide|research|evaluate|design|define|elegir|diseñar|definir|escolher|"
    r"choisir|concevoir|définir|выбрать|спроектировать)\b|(?:wählen|entwerfen|設計|選定|설계)$|^(?:设计|选择|调研)",
    re.I,
)
_TOPIC: Final = re.compile(r"\W*+(?:build|use|support|change|document|fix|set) (?:and |& )?\S+", re.I)
_VERIFIES: Final = re.compile(r"\b(?:test(?:s|e[nrs])?|verify|pruebas|тесты)\b|测试|テスト|테스트", re.I)


def format_of(document: Document) -> str:
    """Return the most plausible format, as `NAME` or `NAME:HEADING`."""
    for name, matches in _TOOL_FORMATS.items():
        if matches(document):
            return name
    list_name = list_format(document)
    series = sections.find_series(document)
    if series and _are_tasks(document, series[0], list_name):
        return sections.NAME
    if list_name and _lists_work(document, list_name):
        return list_name
    heading = _heading_of_steps(document)
    return f"{plain_lists.BULLETS}:{heading}" if heading else WHOLE


def list_format(document: Document) -> str | None:
    """Return the format that fits the file's checkboxes, tables, lines or bullets, or None."""
    name = next((name for name, matches in _LIST_FORMATS.items() if matches(document)), None)
    return checklists.variant(document) if name == checklists.CHECKLIST else name


def _are_tasks(document: Document, best: sections.Series, list_name: str | None) -> bool:
    """Return True if numbered sections are the tasks, and False if the file's checklist or table is."""
    units_with_boxes = sum(
        any(map(sections.is_work, sections.boxes_in(document, unit))) for unit in best.units
    )
    trackers = sections.tracking_boxes(document, best.sections + best.units)
    is_list = marks.is_list(document)
    is_weak = best.is_weak
    if is_weak and units_with_boxes:  # some sections contain checkboxes that could be the tasks
        is_common = 2 * units_with_boxes >= len(best.units)
        if is_common or trackers or not marks.is_design(document):
            return False
    if outside := _boxes_outside(document, best):
        if all(marks.role_above(box) is marks.Role.PROGRESS for box in outside):
            return bool(trackers) and all(box.mark for box in outside)
        is_minor = is_list or 3 * best.size < len(document.lines)
        return len(best.units) > 1 and not (is_minor and is_weak)
    if is_weak and list_name == tables.NAME and (rows := tables.states(document)):
        if sections.states_in_tables(document, best.units):
            return True
        if len(rows) > len(best.units) or is_list:
            return False
    return not (
        is_weak
        and is_list
        and list_name == plain_lists.BULLETS
        and not plain_lists.bullets_are_details(document)
    )


def _boxes_outside(document: Document, series: sections.Series) -> list[Entry]:
    """Return the checkboxes that could be tasks, and neither are in a series' sections nor stand for one."""
    inside = (sections.boxes_in(document, unit) for unit in series.units)
    trackers = sections.tracking_boxes(document, series.sections + series.units)
    explained = {box for boxes in (*inside, *trackers.values()) for box in boxes}
    return [box for box in document.boxes if box not in explained and sections.is_work(box)]


def _lists_work(document: Document, list_name: str) -> bool:
    """Return False if the list that the format `list_name` reads only explains or verifies work."""
    is_design = marks.is_design(document) and not marks.is_list(document)
    if list_name == plain_lists.BULLETS:
        return not (is_design or plain_lists.bullets_are_details(document))
    if list_name in (plain_lists.LINES, tables.NAME):
        return not is_design or (list_name == tables.NAME and bool(tables.states(document)))
    return not set(map(marks.role_above, document.boxes)) <= marks.criteria_roles(document)


def _heading_of_steps(document: Document) -> str | None:
    """Return a heading or label such as "Steps", if it is the only one of its kind with a numbered list."""
    lists: dict[str, list[Entry]] = defaultdict(list)
    for entry in document.entries:
        name = entry.label or entry.section.title
        if entry.parent is None and marks.role_of(name) is marks.Role.WORK:
            lists[name].append(entry)
    numbered = [name for name, entries in lists.items() if all(step.marker[:1].isdigit() for step in entries)]
    return numbered[0] if len(numbered) == 1 and len(lists[numbered[0]]) > 1 else None


def doubts(document: Document, plan: Plan) -> Iterator[Doubt]:
    """Yield the reasons to doubt a plan whose format was detected. Minor ones become its warnings."""
    list_name = list_format(document)
    if plan.format == WHOLE:
        yield _not_a_list(document, list_name)
    elif plan.format == sections.NAME:
        yield from _rival_sections(document, list_name)
    elif plan.format == list_name:
        yield from _rival_steps(document, plan)
        yield from _odd_items(document, plan)
        yield from _missing_order(document, plan)


def _not_a_list(document: Document, list_name: str | None) -> Doubt:
    line = 0
    cause = "this looks like a document, not a list of tasks"
    if checklists.is_checklist(document):
        line = document.boxes[0].line
        cause = "the only checkboxes are criteria for finished work"
    elif list_name == plain_lists.BULLETS and document.entries and not marks.is_design(document):
        line = document.entries[0].line
        cause = "the bullets could be tasks, or details of their headings"
    others = (list_name or (plain_lists.BULLETS if document.entries else plain_lists.LINES), sections.NAME)
    return Doubt(document.place(line), cause, others)


def _rival_sections(document: Document, list_name: str | None) -> Iterator[Doubt]:
    """Doubt numbered sections that could be chapters, or that compete with checkboxes or other sections."""
    best, *rivals = sections.find_series(document)
    boxes = _boxes_outside(document, best)
    is_log = all(marks.role_above(box) is marks.Role.PROGRESS for box in boxes)
    if not is_log and (best.is_weak or not all(box.mark for box in boxes)):
        cause = "either these checkboxes or the numbered sections could be the tasks"
        yield Doubt(document.place(boxes[0].line), cause, (checklists.CHECKLIST,))
    if best.rank is sections.Rank.POSSIBLE:
        cause = "these numbered sections could be tasks, or the chapters of a document"
        yield Doubt(document.place(best.sections[0].line), cause, (list_name,) if list_name else ())
    for first in (
        rival.sections[0] for rival in rivals if rival.rank >= best.rank - 1 and 2 * rival.size > best.size
    ):
        cause = f"the tasks could be these sections, or those from line {best.sections[0].line + 1}"
        yield Doubt(
            document.place(first.line),
            cause,
            tuple(f"{sections.NAME}:{title}" for title in first.path[-2:-1]),
        )


def _rival_steps(document: Document, plan: Plan) -> Iterator[Doubt]:
    """Doubt a checklist beside a longer list of numbered steps, or phases without checkboxes."""
    if marks.is_list(document) or marks.has_tracker(document):
        return
    boxed = {box.section for box in document.boxes}
    numbered = [
        entry for entry in document.entries if entry.marker[:1].isdigit() and entry.section not in boxed
    ]
    steps = [entry for entry in numbered if not entry.parent and marks.role_above(entry) is marks.Role.WORK]
    open_boxes = sum(sections.is_work(box) for box in document.boxes if not box.mark)
    if 0 < 2 * open_boxes < len(steps):
        above = (steps[0].label or "", *reversed(steps[0].section.path))
        heading = next((title for title in above if marks.role_of(title) is marks.Role.WORK), "")
        cause = "either this numbered list or the checkboxes could be the tasks"
        yield Doubt(document.place(steps[0].line), cause, (f"{plain_lists.BULLETS}:{heading}",))
    for best in sections.find_series(document)[:1] if open_boxes else ():
        has_boxes = sections.tracking_boxes(document, best.units) or any(
            sections.boxes_in(document, section) for section in best.sections
        )
        if not has_boxes and best.rank >= sections.Rank.PHASE and len(best.units) > 1:
            cause = "either these sections or the checkboxes could be the tasks"
            yield Doubt(document.place(best.units[0].line), cause, (sections.NAME,), items=tuple(plan.items))


def _odd_items(document: Document, plan: Plan) -> Iterator[Doubt]:
    """Doubt the lines or bullets that do not read as tasks. A checkbox says that its item is one."""
    candidates = [item for item in plan.items if item.is_open or item.skipped == plain_lists.LABEL]
    signs_of = {plain_lists.LINES: _signs_in_line, plain_lists.BULLETS: _signs_in_bullet}.get(plan.format)
    causes = {
        index: f"{item.label} looks like {name}, not a task"
        for index, item in enumerate(candidates)
        if signs_of
        for name, applies in signs_of(document, item, candidates[0]).items()
        if applies
    }
    for index, cause in causes.items():
        plan.remarks.append(Remark(candidates[index].place, cause, is_warning=True))
        if len(causes) * _TASKS_PER_ODDITY_MAX >= len(candidates):
            concerned = (
                candidates[index : index + 1]
                if candidates[index].is_open
                else candidates[max(0, index - 2) : index + 3]
            )
            yield Doubt(
                candidates[index].place, cause, (plain_lists.BULLETS, sections.NAME), items=tuple(concerned)
            )


def _signs_in_line(document: Document, item: Item, first: Item) -> dict[str, object]:
    """Map what else a line could be to the evidence for that, least specific first."""
    line = document.lines[item.place.line - 1]
    title = item.title
    above = "" if item is first else document.lines[item.place.line - 2]
    below = next(filter(None, document.lines[item.place.line : item.place.line + 3]), "")
    is_in_sentence = (
        title[:1].islower() and above[:1].isupper() and (title[-1] == "." or items.is_wrapped(above, ""))
    )
    return {
        "an explanation": re.fullmatch(r"(?:We|I|It|This|These|However|Currently)\b.*\.", title),
        "a paragraph": item is not first
        and not above.strip()
        and _SENTENCES.search(title)
        and not sections.VERB.match(title),
        "a detail of the line above": line[0].isspace()
        and not document.lines[first.place.line - 1][0].isspace(),
        "a part of a sentence": is_in_sentence or title.endswith((",", "\uff0c")),
        "the introduction to a list": item.body[:1].strip() and "\n" in item.body,
        "a heading": below
        and any(test(title) and not test(below) for test in (dependencies.is_phase, _is_capitals)),
        "a label": title.rstrip("*_").endswith((":", "\uff1a")) and not (item.body and " " in title),
        "code or a program's output": _OUTPUT.search(title) or item.place.line - 1 in document.code,
    }


def _is_capitals(text: str) -> bool:
    return bool(re.fullmatch("[A-Z ]{3,}", text))


def _signs_in_bullet(document: Document, item: Item, first: Item) -> dict[str, object]:
    """Map what else a bullet could be to the evidence for that, least specific first."""
    label = "".join(item.headings[len(document.section_at(item.place.line - 1).path) :])
    return {
        "a detail of the text above": item.headings != first.headings and _LEAD_IN.fullmatch(label),
        "a note": re.match(r"(?i)notes (?:about|from|on)\b|note:", item.title),
        "a category": item.body
        and item.title.count(" ") < 2
        and (_is_capitals(item.title) or len(re.findall(r"(?m)^ *[-*+] ", item.body)) > _DETAILS_MAX),
        "a label": (item.body or item.title).rstrip("*_").endswith((":", "\uff1a")),
    }


def _missing_order(document: Document, plan: Plan) -> Iterator[Doubt]:
    """Doubt concurrent tasks that seem to be parts of one change, unless the plan states an order."""
    tasks = tuple(item for item in plan.items if item.is_open)
    is_stated = document.is_sequential is not None or any(
        item.after or item.given_key or item.alone for item in tasks
    )
    if plan.is_sequential or is_stated or len(tasks) < 2:
        return
    lists = (
        tuple(group)
        for _, group in groupby((item for item in tasks if not item.parent), lambda item: item.headings)
    )
    causes = {group: "look like the steps of one change" for group in lists if _are_steps(document, group)}
    concurrent = max(Counter(tuple(item.follows) for item in tasks).values())
    prose = len(plain_lists.prose_lines(document)) + len(document.code)
    if "todos" in parser.front_matter_names(document.lines[: document.start]) and concurrent > 1:
        causes[tasks] = "are an agent's plan for one change"
    elif (
        concurrent > _CONCURRENT_TASKS_MAX
        and document.entries
        and 3 * prose > len(plan.items)
        and plan.format != plain_lists.LINES
    ):
        causes[tasks] = "come from a document with much other text"
    for group, cause in causes.items():
        text = (
            f"these {len(group):,} items {cause}, but would run concurrently. "
            "The line <!-- sequential --> runs them in order"
        )
        yield Doubt(group[0].place, text, (sections.NAME,), is_about_order=True, items=group)


def _are_steps(document: Document, group: tuple[Item, ...]) -> bool:
    """Return True for two of three signs: a heading names a change, an item prepares it, one tests it."""
    titles = [item.title for item in group]
    heading = "".join(group[0].headings[-1:])
    verb = sections.VERB.match(heading)
    signs = (verb, any(map(_PREPARES.search, titles[:2])), any(map(_VERIFIES.search, titles[1:][-2:])))
    # A subheading such as "Add a cache" is enough, unlike "Build system".
    is_named = (
        verb
        and " " in heading[verb.end() :]
        and not _TOPIC.fullmatch(heading)
        and not document.section_at(group[0].place.line - 1).is_title
    )
    is_varied = len({title.partition(" ")[0] for title in titles}) > 1
    return bool(
        heading
        and is_varied
        and len(group) <= _CONCURRENT_TASKS_MAX
        and (is_named or sum(map(bool, signs)) > 1)
    )
