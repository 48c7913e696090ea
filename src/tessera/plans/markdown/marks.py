"""Recognize the checkboxes, tags, headings and statuses that mark work as finished or dropped."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from tessera.plans import vocabulary
from tessera.plans.markdown.document import words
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
_HEADINGS: Final = {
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
    return DONE if mark[0] in "xXvV√" + _TICKS else DROPPED if mark == "-" else f"unknown checkbox [{mark}]"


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
    state = next((state for state, pattern in _HEADINGS.items() if pattern.fullmatch(name)), known)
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
