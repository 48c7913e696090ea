"""Views of limits and pauses."""

from __future__ import annotations

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.limits import HELD_BACK_COUNTED_MAX
from tessera.core.safe_text import visible


def _subject(limit: models.QueueLimit | models.InUse | models.PausedStarts) -> str:
    """Describe what a limit applies to: a resource, a kind of task or the whole queue."""
    return limit.resource or (f"kind {limit.kind}" if limit.kind else "the queue")


@view
def _limit(answer: models.QueueLimit) -> Renderable:
    if answer.at_once is answer.per_minute is None:
        return Text(visible(f"{answer.queue}: no limit for {_subject(answer)}."))
    return text_layout.table(
        "limit on, concurrency, per minute", [(_subject(answer), answer.at_once, answer.per_minute)], ""
    )


def held_back(count: int) -> str:
    """Format a message that says how many ready tasks are held back by limits.

    The store stops counting at `HELD_BACK_COUNTED_MAX`. If `count` reaches that number, the message starts
    with "At least".
    """
    least = "At least " if count >= HELD_BACK_COUNTED_MAX else ""
    return f"{least}{count} ready {'task is' if count == 1 else 'tasks are'} held back"


@view
def _limits(answer: models.Limits) -> Renderable:
    limits = ((_subject(limit), limit.at_once, limit.per_minute) for limit in answer.limits)
    used = (
        (
            _subject(limit),
            limit.leased,
            limit.at_once,
            limit.per_minute,
            limit.paused_until and text_layout.moment(limit.paused_until),
            limit.reason,
        )
        for limit in answer.used
    )
    return Group(
        text_layout.table("limit on, concurrency, per minute", limits, "No limits."),
        Text(),
        text_layout.table(
            "in use, leased, concurrency, per minute, paused until, reason", used, "Nothing is in use."
        ),
        Text(),
        Text(f"{held_back(answer.held_back)}." if answer.held_back else "No task is held back."),
    )


@view
def _paused(answer: models.PausedStarts) -> Renderable:
    if answer.paused_until is None:
        return Text(visible(f"{answer.queue}: {_subject(answer)} is not paused."))
    until = text_layout.moment(answer.paused_until)
    return Text(visible(f"{answer.queue}: {_subject(answer)} is paused until {until}."))
