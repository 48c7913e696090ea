"""Build a task's timeline from its events: a series of phases, each an attempt or a wait."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from tessera.core.names import EVENT_TYPES
from tessera.monitoring.workflows.members import FINISHED, Member
from tessera.monitoring.workflows.rows import TransitionRow

# The phase that each event begins. An empty name ends the task.
_BEGINS: Final = {
    "enqueued": "queued", "requeued": "queued", "claimed": "attempt", "retry_scheduled": "backoff",
    "released": "delay", "parked": "input", "split": "children", "parent_ready": "queued",
    "dependencies_met": "queued", "resumed": "queued", "park_expired": "queued", "submitted": "",
    "dead_lettered": "", "cancelled": "", "held_back": "queued",
}  # fmt: skip
# The phases that a task can be in for each state. A finished task is in none.
_EXPECTED: Final = {
    "ready": ("queued", "backoff", "delay", "timer", "messages", "budget", "limit"),
    "leased": ("attempt",),
    "parked": ("input",),
    "waiting": ("children", "queued", "delay", "timer", "messages", "budget", "limit"),
}
_ENDS_WAIT: Final = {"dependencies_met": "dependencies", "parent_ready": "children"}


class Phase(Struct):
    """One period in a task's timeline: an attempt or a wait, with times in microseconds.

    `ended_by` is the type of the event that ended the phase, or empty if the phase continues. `kind` is
    "unknown" if the period's events are unavailable: they were deleted, or the event log is too long to
    search in full.
    """

    kind: str
    start: int
    end: int
    ended_by: str = ""
    worker: str | None = None
    tokens: list[int] = []  # an attempt has a new fencing token after each renewal


def phases(task: Member, events: Sequence[TransitionRow], now: int) -> list[Phase]:
    """Build a task's timeline of attempts and waits from its events, oldest first."""
    found: list[Phase] = []
    current: Phase | None = Phase("unknown", task.created_at, now)
    for event in events:
        name = EVENT_TYPES[event.type]
        if current and name == "renewed" and event.fencing_token:
            current.tokens.append(event.fencing_token)
        elif current and name == "lease_lapsed":
            current.ended_by = name
        elif name in _BEGINS:
            if current and (current.kind != "unknown" or event.at > current.start):
                current.end = event.at
                current.ended_by = current.ended_by or name
                current.kind = _ENDS_WAIT.get(name, current.kind)
                found.append(current)
            elif found and found[-1].ended_by == "submitted":  # the result was a failure
                found[-1].ended_by = name
            kind = _BEGINS[name]
            tokens = [event.fencing_token or 0] if name == "claimed" else []
            current = (
                Phase(event.waits_for or kind, event.at, now, "", event.worker, tokens) if kind else None
            )
    if current is not None:
        if current.kind not in _EXPECTED.get("leased" if task.question_id else task.state, ()):
            current.kind = "unknown"
        elif task.waits_for:  # the events of earlier versions lack it
            current.kind = task.waits_for
        elif task.state == "waiting" and current.kind == "queued":
            current.kind = "dependencies"
        if task.state in FINISHED:
            current.end = task.updated_at
        found.append(current)
    return found
