"""The fields of the form that edits tasks: their present values, and what the user has changed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from tessera import models
from tessera.core import text_tasks
from tessera.core.documents.exact_json import document
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.redaction import MARK, redact
from tessera.core.time_parsing import seconds
from tessera.core.timestamps import instant_us
from tessera.server.pages.forms import plain

INPUT_BYTES_MAX: Final = 100_000  # a longer input is not put into the form
_TIMES: Final = {"delay": "delay_seconds", "end": "cancel_after_seconds"}


def present_values(tasks: Sequence[models.TaskView]) -> dict[str, str]:
    """Return the text of each field whose value all `tasks` share. Only a single task's input is editable."""
    rows = [
        {
            "priority": str(task.priority),
            "queue": task.queue,
            "delay": _to_the_second(task.not_before),
            "end": _to_the_second(task.cancel_at or None),
        }
        for task in tasks
    ]
    if not rows:
        return {}
    shared = {name: text for name, text in rows[0].items() if all(row[name] == text for row in rows)}
    return shared | (_input(tasks[0]) if len(tasks) == 1 else {})


def _to_the_second(stamp: str | None) -> str:
    return f"{stamp[:19]}Z" if stamp else ""


def _input(task: models.TaskView) -> dict[str, str]:
    """Return a task's input without its secrets, as `words` if it has nothing else, or else as `brief`."""
    brief = bytes(task.brief)
    if len(brief) > INPUT_BYTES_MAX:
        return {"words" if text_tasks.is_text(task.labels) else "brief": ""}
    with suppress(msgspec.MsgspecError, RecursionError):
        fields = msgspec.json.decode(brief, type=dict[str, str])
        if text_tasks.is_text(task.labels) and fields.keys() == {text_tasks.WORDS}:
            return {"words": redact(fields[text_tasks.WORDS])}
    return {"brief": editable_json(brief)}


def editable_json(value: bytes) -> str:
    """Format a JSON value for a text area, without its secrets."""
    return redact(msgspec.json.format(value).decode(errors="replace"))


def is_changed(name: str, entered: str, shown: str) -> bool:
    """Return True if the user has changed a field. Raise `InvalidRequest` if that would lose a secret."""
    if plain(entered) == plain(shown):
        return False
    if MARK in entered and MARK in shown:
        raise InvalidRequest(f"{name}: {MARK} stands for a secret that is not shown; enter its value again")
    return True


def edits(form: Mapping[str, Sequence[str]], present: Mapping[str, str], now_us: int) -> dict[str, object]:
    """Return the arguments of `edit_tasks` for the fields that differ from their `present` values.

    A blank field changes nothing, except that it removes a time.
    """
    entered = {name.removeprefix("new_"): plain(form[name][0]) for name in form if name.startswith("new_")}
    changes: dict[str, object] = {}
    for name, text in entered.items():
        if not (text or name in _TIMES) or not is_changed(name, text, present.get(name, "")):
            continue
        try:
            changes |= _edit(name, text, now_us)
        except (ValueError, InvalidRequest) as error:
            raise InvalidRequest(f"{name}: {error}") from error
    if not changes:
        raise InvalidRequest("change at least one field")
    return changes


def _edit(name: str, text: str, now_us: int) -> dict[str, object]:
    if name in _TIMES:
        return {_TIMES[name]: _seconds_from_now(text or "0", now_us)}
    if name == "priority":
        if not text.removeprefix("-").isdecimal():
            raise ValueError("must be a whole number")
        return {"priority": int(text)}
    if name == "words":
        return {"brief": {text_tasks.WORDS: text}}
    if name == "brief":
        return {"brief": document(text)}
    return {"queue": text} if name == "queue" else {}


def _seconds_from_now(text: str, now_us: int) -> float:
    with suppress(ValueError):
        return seconds(text)
    try:
        later = (instant_us(text) - now_us) / SECOND_US
    except (ValueError, TypeError, OverflowError) as error:
        raise ValueError("expected a duration such as 30m, or a time such as 2026-11-30T09:00:00Z") from error
    if later <= 0:
        raise ValueError("this time has passed; enter a later one, or 0 for none")
    return later
