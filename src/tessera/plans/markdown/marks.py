"""Recognize the marks and headings that say whether a part of a plan is work to do.

Checkboxes, tags and statuses mark work as finished or dropped. Headings such as "Context" or "Verification"
give a section its `Role`."""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum, auto
from functools import lru_cache
from pathlib import PurePath
from typing import Final

from tessera.plans import numbering, vocabulary
from tessera.plans.markdown.document import Document, Entry, words
from tessera.plans.model import DONE, DROPPED

_TICKS: Final = "✅✔✓☑☒🗹"
_FINISHED: Final = r"done|completed?|finished|shipped|released|implemented|fixed|resolved|closed|merged"
_ABANDONED: Final = (
    r"(?:won t|wont|will not) (?:do|fix|implement)|wontfix|not (?:doing|planned|needed)|cancell?ed|dropped|"
    r"rejected|abandoned|obsolete|out of scope|non goals|archived?|skipped|superseded|duplicate|declined"
)
_EXCLUDED: Final = (
    r"(?:explicitly |currently |things (?:that are )?|features )?"
    r"(?:out(?:side)? of scope|non ?goals?|anti goals?|no plans|"
    r"not (?:in|on|part of) (?:the |this )?(?:plans?|scope|roadmap)|not (?:planned|doing|to do)|"
    r"(?:what )?(?:we )?(?:re not|are not|won t|will not) (?:do|doing|build|building|be implemented))"
    r"(?: (?:for|in|of|and|yet|future)\b.*)?"
)
_NOUNS: Final = "tasks|items|work|features|issues|ideas|proposals|alternatives|approaches"
_SUFFIX: Final = rf"(?: (?:{_NOUNS}|recently|today|so far|for now))?(?: v?\d[\d ]*)?"
_STATE_HEADINGS: Final = {
    DONE: re.compile(rf"(?:\d+ )*(?:recently |already |what s )?(?:{_FINISHED}){_SUFFIX}"),
    DROPPED: re.compile(rf"(?:\d+ )*(?:{_ABANDONED}|{_EXCLUDED}){_SUFFIX}"),
    vocabulary.DEFERRED: re.compile(rf"(?:\d+ )*(?:deferred|postponed|on hold|paused){_SUFFIX}"),
}
_NOT_STATES: Final = ("review", "code review", "removed", "deleted", "invalid")  # these can name work to do
_REMARK: Final = re.compile(r"[(:;,.\u2013\u2014]| - | (?:in|on|to|by) ")  # starts a note after a status
_DONE_TAG: Final = re.compile(
    rf"^(?:\*\*)?(?:[{_TICKS}]|:white_check_mark:|:heavy_check_mark:|DONE\b|"
    r"(?i:done:|\[x\] |[(\[]done[)\]]))|"
    rf"(?:[{_TICKS}]\ufe0f?|[-:*\u2013\u2014] ?DONE|(?i:[(\[](?:done|completed)[)\]]| \[x\]))(?:\*\*)?$"
)
_FULL_WIDTH: Final = str.maketrans("\uff0c\uff1a\uff1b【】", ",,,[]")
_STRUCK: Final = re.compile(r"(?:\*\*)?(?:T?[\d.]++ )?~~[^~]++~~(?:\*\*)?\s*+(?:$|[^\w\s`]|[A-Z]{4})")


def of_box(mark: str) -> str | None:
    """Return the reason to skip an item whose checkbox contains `mark`, such as `DONE` for "x".

    Return None for an empty checkbox.
    """
    if not mark:
        return None
    if mark[0] in "xXvV√" + _TICKS:
        return DONE
    return DROPPED if mark == "-" else f"unknown checkbox [{mark}]"


def is_struck(text: str) -> bool:
    """Return True if a title is struck through, as in "~~Add login~~ (not needed)"."""
    return bool(_STRUCK.match(text))


def of_text(text: str) -> str | None:
    """Return the reason to skip an item whose title is struck through or has a tag such as "✅", or None."""
    text = text.translate(_FULL_WIDTH)
    state = DONE if _DONE_TAG.search(text) else DROPPED if is_struck(text) else vocabulary.split_tag(text)[1]
    return None if state == vocabulary.OPEN else state


@lru_cache(maxsize=64)
def of_heading(title: str) -> str | None:
    """Return the reason to skip the items under a heading, such as `DONE` for "Done".

    Return None for an ordinary heading.
    """
    name = words(title, asides=False)
    known = None if name in _NOT_STATES else vocabulary.state_of(name)
    state = next((state for state, pattern in _STATE_HEADINGS.items() if pattern.fullmatch(name)), known)
    if state is None and (state := vocabulary.split_tag(title)[1]) == DONE:
        return None  # an open checkbox in a finished phase is left-over work
    return None if state == vocabulary.OPEN else state


def of_status(status: str) -> str | None:
    """Return the reason to skip a plan item with this `status`, such as `DONE` for "done".

    Return None if the status is unknown or means that the item is still open.
    """
    state = _state(status)
    return None if state == vocabulary.OPEN else state


def is_known(status: str) -> bool:
    """Return True if `status` is a recognized task status, such as "Done" or "In progress"."""
    return _state(status) is not None


def unknown_status(status: str) -> str:
    """Return the message about a status that is not recognized."""
    return (
        f"The status {status[:40]!r} is unknown. Write Todo to run this task, or Deferred or Done to skip it."
    )


def priority(text: str) -> int:
    """Return the priority that a text such as "High priority" or "P1" states. The default is 0."""
    return next(
        (value for word in words(text).split() if (value := vocabulary.priority_of(word)) is not None), 0
    )


def _state(status: str) -> str | None:
    if status.strip(" -\u2013\u2014") in ("", "[ ]", "⬜", "☐", "🔲") or words(status) == "no":
        return vocabulary.OPEN
    if words(status) in ("x", "y", "yes", "true", "100", "verified"):
        return DONE
    if status.strip("\ufe0f ") in ("💤", "⏸"):
        return vocabulary.DEFERRED
    state = vocabulary.state_of(status) or vocabulary.state_of(_REMARK.split(status, 1)[0])
    return state or of_heading(status) or of_text(status)


class Role(Enum):
    """The purpose of a section."""

    CRITERIA = auto()  # conditions that the finished work must meet
    PROGRESS = auto()  # a checklist that tracks the work
    BACKGROUND = auto()  # an explanation
    CHECKS = auto()  # criteria in a design document, but work in a to-do list
    WORK = auto()


EXPLAINING: Final = (Role.BACKGROUND, Role.CRITERIA)
# The first role that matches the whole heading is used.
_ROLE_PATTERNS: Final = {
    Role.CRITERIA: r"(?:\w+ ){0,2}(?:criteria|kriterien|acceptance|success metrics)"
    r"(?: (?:by|for|per) .*)?|definition of done|"
    r"done when|\w+kriterien|crit[eéè]r\w+ d.*|критерии .*|.{0,4}(?:验收|成功|完成)(?:标准|条件)|"
    r"(?:受け入れ|完了|成功)(?:条件|基準)|(?:완료|인수|성공) (?:기준|조건)",
    Role.PROGRESS: r"(?:implementation |task |execution )?(?:progress|check ?list|to ?dos?|to ?do list)"
    r"(?: track\w+)?|progreso|fortschritt|прогресс|进度|進捗|任务清单",
    Role.BACKGROUND: r"(?:\w+ ){0,2}(?:context|background|overview|summary|goals?|objectives?|purpose|"
    r"problems?|causes?|motivation|rationale|risks?|assumptions|decisions?|constraints|considerations|"
    r"questions|analysis|findings|alternatives|options|principles|requirements|prerequisites)"
    r"(?: (?:and |& )?(?:statement|log|mitigations?|considered|made|defaults|orientation|big picture))?|"
    r"(?:current|desired end) \w+|(?:key|critical|affected|relevant) files|files(?: to .*| \w+ed)?|why|"
    r"contexto?|contexte|kontext|objetivos?|objectifs?|ziele?|resumen|resumo|riesgos|riscos|risques|risiken|"
    r"контекст|цел[ьи]|обзор|риски|"
    r".{0,6}(?:背景|目标|目標|目的|概述|概要|风险|リスク|배경|목표|개요)(?:[与和と].{1,6})?",
    Role.CHECKS: r"(?:\w+ ){0,2}(?:verification|validation|testing|tests?|qa|checks|checkpoint|deliverables)"
    r"(?: (?:plan|strategy|steps|cases|scenarios|checklist))?|(?:\w+ ){1,2}checklist|verify|manual|automated|"
    r"verifica\w+|vérification|verifikation|pruebas|testes|проверка|验证|测试|"
    r"(?:検証|テスト|검증|테스트)(?: ?(?:計画|계획|체크리스트))?",
    Role.WORK: r"(?:\w+ ){0,2}(?:steps|tasks|subtasks|changes|implementation|plan|phases|milestones|stories|"
    r"fixes|work|approach|solution|breakdown|roadmap)"
    r"(?: (?:details|required|breakdown|order|items|of work))?|task (?:list|breakdown)|"
    r"(?:pasos|passos|tareas|tarefas|cambios|étapes|tâches|schritte|aufgaben|шаги|задачи|изменения)\b.*|"
    r"implementa\w+|umsetzung|реализация|кроки .*|"
    r".{0,4}(?:步骤|任务|任务分解|路线图|计划|手順|タスク|実装|단계|작업|태스크)",
}
_LIST: Final = re.compile(r"\b(?:to ?dos?|road ?map|backlog|fix plan)\b")


@lru_cache(maxsize=256)
def role_of(title: str) -> Role | None:
    """Return the purpose that a heading or label states, or None. "Phase 4: Testing" states none."""
    number = numbering.parts(title)
    if number.label:
        return None
    name = words(number.rest, asides=False)
    return next((role for role, pattern in _ROLE_PATTERNS.items() if re.fullmatch(pattern, name)), None)


def roles_above(entry: Entry) -> Iterator[Role]:
    """Yield the roles of the bullet, label and headings above a list item, innermost first."""
    bullet = entry.parent.text if entry.parent and entry.parent.mark is None else None
    titles = (
        bullet,
        entry.label,
        *(section.title for section in entry.section.lineage if not section.is_title),
    )
    return filter(None, map(role_of, filter(None, titles)))


def role_above(entry: Entry) -> Role | None:
    """Return the innermost role above a list item, or None."""
    return next(roles_above(entry), None)


def criteria_roles(document: Document) -> set[Role]:
    """Return the roles of the sections whose checkboxes are not tasks in this file."""
    return {Role.CRITERIA, Role.CHECKS} if is_design(document) and not is_list(document) else {Role.CRITERIA}


def is_criterion(entry: Entry) -> bool:
    """Return True if a list item says how to verify work, as opposed to describing it."""
    return role_above(entry) in (Role.CRITERIA, Role.CHECKS)


def is_design(document: Document) -> bool:
    """Return True if the file explains one change, with headings such as "Context" and "Risks"."""
    roles = [role_of(section.title) for section in document.sections if section.level > 1]
    explaining = sum(role in EXPLAINING for role in roles)
    signs = explaining + int(Role.CHECKS in roles) + int(bool(document.code))
    return signs >= 2


def is_list(document: Document) -> bool:
    """Return True if the file's name or title calls it a list of separate wishes, such as a roadmap."""
    titles = (
        PurePath(document.file).stem,
        *(section.title for section in document.sections[:2] if section.is_title),
    )
    return any(_LIST.search(words(title)) for title in titles)


def has_tracker(document: Document) -> bool:
    """Return True if all checkboxes are below a heading such as "Progress", and most sections are not."""
    is_tracked = all(Role.PROGRESS in roles_above(box) for box in document.boxes)
    return is_tracked and len(document.sections) > 2 * len({box.section for box in document.boxes}) + 2
