"""Record whom the remains of a removed task belong to.

A dead end and a few events outlive their task. Erasing a label or a workflow must still find them, but the
task's labels and relatives were in its row. An *owner* keeps one of those facts:

- `label KEY=VALUE`: the task had this label.
- `ancestor TASK_ID`: it was a descendant of that task.
- `retry TASK_ID`: it was in the same lineage (chain of requeues) as that task.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.names import TOMBSTONES
from tessera.features.queue.lineages import Lineages
from tessera.features.retention.rows import EndedTask, Owner
from tessera.storage.port import Transaction

LABEL: Final = "label "
ANCESTOR: Final = "ancestor "
RETRY: Final = "retry "


def plan(tx: Transaction, tasks: Sequence[EndedTask], lineages: Lineages) -> list[Owner]:
    """Return the owners to store when retention removes `tasks`. Most tasks leave nothing, and have none."""
    owners = []
    for task in tasks:
        retries = [member for member in lineages.members(task.serial) if member.serial != task.serial]
        if retries:
            owners.append(Owner(task.task_id, RETRY + retries[-1].task_id))
    if task_ids := with_remains(tx, (task.task_id for task in tasks)):
        owners += tx.all("labels_and_ancestors", task_ids=json_text(sorted(task_ids)))
    return owners


def with_remains(tx: Transaction, task_ids: Iterable[str]) -> set[str]:
    """Return those of `task_ids` that have a dead end, an event with text, or an owner."""
    wanted = sorted(task_ids)
    rows = tx.all("with_remains", task_ids=json_text(wanted), tombstones=TOMBSTONES) if wanted else []
    return {row.value for row in rows}
