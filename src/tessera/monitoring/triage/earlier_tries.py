"""Show and count a retried task once, although the store has a task for each of its tries.

The latest try that was not cancelled stands for the task. Cancelling a retry therefore brings the failure
back, as it does in `failures`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import Final

from msgspec import Struct, field

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DEAD, FAILED
from tessera.monitoring.triage.rows import HandledTasks
from tessera.queue.state.lineages import Lineages
from tessera.storage.port import Transaction

TASKS_CHECKED_MAX: Final = 20_000  # the newest of each lane and state; older tries count as tasks


class Handled(Struct, frozen=True):
    """The numbers of replaced tries, dead or cancelled, and of dismissed tasks, by queue."""

    dead: Counter[str] = field(default_factory=Counter)
    cancelled: Counter[str] = field(default_factory=Counter)
    dismissed: Counter[str] = field(default_factory=Counter)


def _replaced_tries(tx: Transaction, serials: Collection[int]) -> set[int]:
    """Return those of the dead or cancelled tasks in `serials` that another try stands for."""
    lineages = Lineages(tx, serials)
    return {serial for serial in serials if _shown_try(lineages, serial) != serial}


def count_handled(tx: Transaction, **filters: object) -> Handled:
    """Count the replaced tries and dismissed tasks. `filters` are the parameters of `handled_tasks`."""
    rows: list[HandledTasks] = tx.all("handled_tasks", limit=TASKS_CHECKED_MAX, **filters)
    hidden = _replaced_tries(tx, [row.undecided for row in rows if row.undecided is not None])
    handled = Handled()
    for row in rows:
        if row.is_replaced or row.undecided in hidden:
            counts = handled.dead if row.state == DEAD else handled.cancelled
            counts[row.name] += row.number
        elif row.is_dismissed:
            handled.dismissed[row.name] += row.number
    return handled


def all_handled(tx: Transaction, runtime: Runtime, caller: Caller, request: None) -> Handled:
    """Count the replaced tries and dismissed tasks of every queue."""
    return count_handled(
        tx, states=json_text(sorted(FAILED)), queues=None, kind=None, effect=None, label=None
    )


def _shown_try(lineages: Lineages, serial: int) -> int:
    uncancelled = [member.serial for member in lineages.members(serial) if member.state != CANCELLED]
    return max(uncancelled or lineages.serials(serial))
