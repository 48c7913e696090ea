"""Keep the earlier rounds of a coding task while a later round or its landing is unfinished.

The user knows the task by the id of its first round, and its budget counts the costs of every round.
"""

from __future__ import annotations

from collections.abc import Sequence

from tessera.changes.names import derived_id, next_round_id
from tessera.core.states import ENDED
from tessera.queue.state.tasks import named
from tessera.retention.rows import EndedTask
from tessera.storage.port import Transaction


def _continued_in_later_round(tx: Transaction, tasks: Sequence[EndedTask]) -> set[int]:
    """Return the serials of the tasks whose work continues in a later round."""
    serials = set()
    later = {next_round_id(task.task_id): task.serial for task in tasks}
    while later:
        owners = later | {derived_id("land", task_id): serial for task_id, serial in later.items()}
        found = named(tx, owners.keys())
        serials |= {owners[task_id] for task_id, row in found.items() if row.state not in ENDED}
        later = {next_round_id(task_id): serial for task_id, serial in later.items() if task_id in found}
    return serials
