"""Views of limits and pauses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text
from tessera.core.limits import HELD_BACK_COUNTED_MAX
from tessera.core.safe_text import visible


def _named(one: models.QueueLimit | models.InUse | models.PausedStarts) -> str:
    """What a limit is about."""
    return one.resource or (f"kind {one.kind}" if one.kind else "the queue")


def _limit(answer: models.QueueLimit) -> Shown:
    if answer.at_once is answer.per_minute is None:
        return Text(visible(f"{answer.queue}: no limit for {_named(answer)}."))
    return text_layout.table(
        "limited, at once, per minute", [(_named(answer), answer.at_once, answer.per_minute)], ""
    )


def held_back(count: int) -> str:
    """Describe a count of held-back tasks, which stops at a bound."""
    least = "At least " if count >= HELD_BACK_COUNTED_MAX else ""
    return f"{least}{count} ready {'task is' if count == 1 else 'tasks are'} held back"


def _limits(answer: models.Limits) -> Shown:
    limits = ((_named(one), one.at_once, one.per_minute) for one in answer.limits)
    used = (
        (
            _named(one),
            one.leased,
            one.at_once,
            one.per_minute,
            one.paused_until and text_layout.moment(one.paused_until),
            one.reason,
        )
        for one in answer.used
    )
    return Group(
        text_layout.table("limited, at once, per minute", limits, "No limits."),
        Text(),
        text_layout.table(
            "in use, leased, at once, per minute, paused until, reason", used, "Nothing is in use."
        ),
        Text(),
        Text(f"{held_back(answer.held_back)}." if answer.held_back else "No task is held back."),
    )


def _paused(answer: models.PausedStarts) -> Shown:
    if answer.paused_until is None:
        return Text(visible(f"{answer.queue}: {_named(answer)} is not paused."))
    until = text_layout.moment(answer.paused_until)
    return Text(visible(f"{answer.queue}: nothing of {_named(answer)} starts before {until}."))


VIEWS: Final[dict[type, Callable[[Any], Shown]]] = {
    models.QueueLimit: _limit,
    models.Limits: _limits,
    models.PausedStarts: _paused,
}
