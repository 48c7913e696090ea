"""The stored text by which a reflex (a saved procedure) or a dead task is matched.

It has one wording per line. A reflex starts with its normalized trigger, for exact matches. A dead task
starts with its kind and its error. Its input must be the last line, because that is the line which every
version's retention removes. A tab separates the input's title from its body.
"""

from __future__ import annotations

from typing import Any, Final

from tessera.core import text_tasks
from tessera.core.documents import lenient
from tessera.core.failures.causes import error_summary
from tessera.core.limits import TRIGGER_CHARS_MAX
from tessera.data.recall.plain_text import cut, line
from tessera.data.recall.words import folded, spaced

BRIEF_BYTES_READ: Final = 32 << 10
_INPUT_CHARS_MAX: Final = 2_000
_INDEX_ENTRY_BYTES_MAX: Final = 2_600  # PostgreSQL rejects longer values in an ordinary index


def reflex_text(value: Any) -> str:
    """Return the text of a reflex, or an empty string unless `value` has a `trigger` and a `step`."""
    if not isinstance(value, dict) or "step" not in value or not isinstance(value.get("trigger"), str):
        return ""
    trigger = value["trigger"][:TRIGGER_CHARS_MAX]
    exact = folded(trigger)
    in_parts = folded(spaced(trigger))
    room = max(_INDEX_ENTRY_BYTES_MAX - len(exact.encode()), 0)
    return exact if in_parts == exact else exact + cut(f"\n{line(trigger)}", room)


def dead_end_text(value: Any, task_input: str) -> str:
    """Return the text of a dead task, given its tombstone, or an empty string if that is malformed."""
    if not isinstance(value, dict) or not isinstance(value.get("kind"), str):
        return ""
    error = value.get("last_error")
    error = error if isinstance(error, str) else ""
    summary = error and _wording(error_summary(error))  # a traceback has it at the end
    return "\n".join([folded(value["kind"]), folded(error[:TRIGGER_CHARS_MAX]), summary, task_input])


def input_text(start: bytes, title: str | None) -> str:
    """Return the last line of a dead task's text, given its title and the start of its JSON input."""
    brief = lenient.decode(start, dict[str, Any])
    own_title, body = text_tasks.own_words(start.decode(errors="ignore") if brief is None else brief)
    if title and not own_title.startswith(title.removesuffix("…")):
        body = f"{own_title} {body}"
        own_title = title
    return "\t".join(dict.fromkeys(map(_wording, (own_title, body)))).strip()


def _wording(text: str) -> str:
    """Normalize a text, except the identifiers, whose capitals mark their parts."""
    return " ".join(
        folded(word) if spaced(word) == word else word for word in line(text[:_INPUT_CHARS_MAX]).split()
    )


def wordings(text: str) -> set[str]:
    """Return the normalized queries that match a stored text exactly."""
    return {folded(part) for each in text.split("\n") for part in (each, *each.split("\t"))}


def without_input(dead_end: str) -> str:
    """Return a dead task's text without its last line, which is the task's input."""
    return dead_end[: dead_end.rfind("\n") + 1]
