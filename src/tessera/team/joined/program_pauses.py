"""Pause one agent program, such as Codex, in a queue after it has reached a usage limit.

A pause normally covers a kind of task. But all tasks that are described in plain text have the same default
kind, so pausing it would also stop other programs, which have their own accounts. Instead, the pause is
stored on a placeholder resource such as `program:codex`. No task uses that resource, so the store only keeps
and lists the pause. Joined agents look it up, and claim only the other kinds of tasks until it ends.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from tessera.core.errors import TesseraError
from tessera.core.text_tasks import DEFAULT_KIND
from tessera.library import Tessera
from tessera.models import InUse

_RESOURCE_PREFIX: Final = "program:"
_PROGRAMS_MAX: Final = 20
_READY_TASKS_MAX: Final = 200  # how many of the newest ready tasks are read to learn their kinds


class Pause(NamedTuple):
    """When a program's pause ends, and the kinds of waiting tasks that it may still claim."""

    until: str
    other_kinds: list[str]


def resource_to_pause(store: Tessera, queue: str, program: str) -> str | None:
    """Return the resource that stands for `program`, to name when a plain-text task is released with a pause.

    Return None if the queue's leased tasks use real resources, because the pause may be meant for those.
    """
    has_resources = any(
        usage.resource and usage.leased for usage in _resources_in_use(store, queue, limit=1_000)
    )
    return None if has_resources else _RESOURCE_PREFIX + program


def current_pause(store: Tessera, queue: str, program: str) -> Pause | None:
    """Return a program's pause in a queue, or None if it is not paused."""
    used = _resources_in_use(store, queue, after=_RESOURCE_PREFIX, limit=_PROGRAMS_MAX)
    until = next((usage.paused_until for usage in used if usage.resource == _RESOURCE_PREFIX + program), None)
    if until is None:
        return None
    # The backlog omits the tasks that have a recipient, so the newest ready tasks are read too.
    backlog_kinds = store.backlog(queue, outlook=True).upcoming or {}
    newest = store.find_tasks(queue=queue, state="ready", limit=_READY_TASKS_MAX).tasks
    kinds = {*backlog_kinds, *(task.kind for task in newest)}
    return Pause(until, sorted(kinds - {DEFAULT_KIND}))


def _resources_in_use(store: Tessera, queue: str, *, after: str | None = None, limit: int) -> list[InUse]:
    try:
        return store.limits(queue, after=after, limit=limit).used
    except TesseraError:  # the claim or release that follows reports it
        return []
