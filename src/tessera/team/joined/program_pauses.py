"""Keep one agent program from a queue's tasks of the kind that all tasks in words share.

Other programs have accounts of their own. The pause is that of a resource which no task uses.
The store keeps and lists it, and joined agents obey it.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from tessera.core.errors import TesseraError
from tessera.core.text_tasks import DEFAULT_KIND
from tessera.library import Tessera
from tessera.models import InUse

_PREFIX: Final = "program:"
_PROGRAMS_MAX: Final = 20
_NEWEST_MAX: Final = 200  # of the ready tasks, among which those with a recipient are found


class Pause(NamedTuple):
    """When a program's pause ends, and the kinds of the waiting tasks that it can take meanwhile."""

    until: str
    other_kinds: list[str]


def resource_to_pause(store: Tessera, queue: str, program: str) -> str | None:
    """Return the resource to pause for a task in words, or None if the task may have resources of its own."""
    has_resources = any(
        each.resource and each.leased for each in _resources_in_use(store, queue, limit=1_000)
    )
    return None if has_resources else _PREFIX + program


def current_pause(store: Tessera, queue: str, program: str) -> Pause | None:
    """Return a program's pause, or None if it is not paused."""
    used = _resources_in_use(store, queue, after=_PREFIX, limit=_PROGRAMS_MAX)
    until = next((each.paused_until for each in used if each.resource == _PREFIX + program), None)
    if until is None:
        return None
    unaddressed = store.backlog(queue, outlook=True).upcoming or {}
    newest = store.find_tasks(queue=queue, state="ready", limit=_NEWEST_MAX).tasks
    return Pause(until, sorted({*unaddressed, *(each.kind for each in newest)} - {DEFAULT_KIND}))


def _resources_in_use(store: Tessera, queue: str, *, after: str | None = None, limit: int) -> list[InUse]:
    try:
        return store.limits(queue, after=after, limit=limit).used
    except TesseraError:  # the claim or release that follows reports it
        return []
