"""The ways in which people mark work as finished or dropped."""

from __future__ import annotations

import re
from typing import Final

from tessera.plans.model import DONE, DROPPED

_TICKS: Final = "✅✔✓☑☒🗹"
_FINISHED: Final = r"done|completed?|finished|shipped|released|implemented|fixed|resolved|closed|merged"
_ABANDONED: Final = (
    r"(?:won t|wont|will not) (?:do|fix|implement)|wontfix|not (?:doing|planned|needed)|cancell?ed|dropped|"
    r"rejected|abandoned|obsolete|out of scope|non goals|archived?|skipped|superseded|duplicate|deferred"
)
_SUFFIX: Final = r"(?: (?:tasks|items|work|features|issues|recently|today|so far|for now))?(?: v?\d[\d ]*)?"
_DONE_HEADING: Final = re.compile(rf"(?:\d+ )*(?:recently |already |what s )?(?:{_FINISHED}){_SUFFIX}")
_DROPPED_HEADING: Final = re.compile(rf"(?:\d+ )*(?:{_ABANDONED}){_SUFFIX}")
_DONE_STATUS: Final = re.compile(rf"(?:{_FINISHED}|x)\b")
_DROPPED_STATUS: Final = re.compile(rf"(?:{_ABANDONED})\b")
_OPEN_STATUS: Final = re.compile(
    r"$|(?:to ?do|open|new|not started|planned|pending|backlog|ready|next|in progress|doing|wip|started|no)\b"
)
_DONE_TAG: Final = re.compile(
    rf"^(?:\*\*)?(?:[{_TICKS}]|:white_check_mark:|:heavy_check_mark:|DONE\b|(?i:done:|[(\[]done[)\]]))|"
    rf"(?:[{_TICKS}]\ufe0f?|\bDONE|(?i:[(\[](?:done|completed)[)\]]))(?:\*\*)?$"
)
_STRUCK: Final = re.compile(r"(?:\*\*)?(?:T?[\d.]++ )?~~[^~]++~~(?:\*\*)?\s*+(?:$|[^\w\s`]|[A-Z]{4})")
_ASIDE: Final = re.compile(r"\([^()]*\)")


def words(text: str) -> str:
    """Return a text's words in lower case, without punctuation, emphasis or emoji."""
    return " ".join(re.findall(r"[^\W_]+", text.lower()))


def of_box(mark: str) -> str | None:
    """Return why an item with this character in its checkbox is skipped, or None if it is open."""
    if not mark:
        return None
    return DONE if mark[0] in "xXvV√" + _TICKS else DROPPED if mark == "-" else f"unknown checkbox [{mark}]"


def is_struck(text: str) -> bool:
    """Return True if a title is struck through, apart from a note after it."""
    return bool(_STRUCK.match(text))


def of_text(text: str) -> str | None:
    """Return `DONE` or `DROPPED` if a title without a checkbox is marked so."""
    return DONE if _DONE_TAG.search(text) else DROPPED if is_struck(text) else None


def of_heading(title: str) -> str | None:
    """Return `DONE` or `DROPPED` for a heading such as "Done" or "Out of scope"."""
    name = words(_ASIDE.sub("", title))
    return DONE if _DONE_HEADING.fullmatch(name) else DROPPED if _DROPPED_HEADING.fullmatch(name) else None


def of_status(status: str) -> str | None:
    """Return `DONE` or `DROPPED` for a status that means so."""
    name = words(status)
    if _DROPPED_STATUS.match(name):
        return DROPPED
    return DONE if _DONE_STATUS.match(name) or of_text(status) == DONE else None


def is_open(status: str) -> bool:
    """Return True for a status that is known to mean unfinished."""
    name = words(status)
    return bool(_OPEN_STATUS.match(name)) if name else status.strip() in ("", "-", "[ ]", "⬜", "☐", "🔲")


def priority(text: str) -> int:
    """Return the priority that a word such as "High" or "P1" stands for. The default is 0."""
    levels = {"critical": 2, "urgent": 2, "highest": 2, "p0": 2, "high": 1, "p1": 1}
    levels |= {"low": -1, "lower": -1, "p3": -1, "lowest": -2, "p4": -2}
    return next((levels[word] for word in words(text).split() if word in levels), 0)
