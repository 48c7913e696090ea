"""Record whom the remains of a removed task belong to.

A dead end and a few events outlive their task. Erasing a label or a workflow must still find them, but the
task's labels and relatives were in its row. An *owner* keeps one of those facts:

- `label KEY=VALUE`: the task had this label.
- `ancestor TASK_ID`: it was a descendant of that task.
- `retry TASK_ID`: it was in the same lineage (chain of requeues) as that task.
- `outcome JSON`: how a team's landing ended, or `{}` for a failed task of a plan.
  `queue/state/removed_tasks.py` reads it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from tessera.changes import stored
from tessera.changes.names import LANDING_QUEUE_SUFFIX, PLAN_ID_PREFIX, round_of
from tessera.changes.stored import remains_of
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.names import TOMBSTONES
from tessera.core.states import DONE
from tessera.queue.state import removed_tasks
from tessera.queue.state.lineages import Lineages
from tessera.retention.rows import EndedTask, Owner
from tessera.storage.port import Transaction

LABEL: Final = "label "
ANCESTOR: Final = "ancestor "
RETRY: Final = removed_tasks.RETRY_FACT
_OWNER_CHARS_MAX: Final = 256  # in an export


def owners_to_keep(tx: Transaction, tasks: Sequence[EndedTask], lineages: Lineages) -> list[Owner]:
    """Return the owners to store when retention removes `tasks`. Most tasks leave nothing, and have none."""
    owners = list(_outcomes(tx, tasks)) if tasks else []
    for task in tasks:
        retries = [member for member in lineages.members(task.serial) if member.serial != task.serial]
        if retries:
            owners.append(Owner(task.task_id, RETRY + retries[-1].task_id))
    if task_ids := with_remains(tx, (task.task_id for task in tasks)):
        owners += tx.all("labels_and_ancestors", task_ids=json_text(sorted(task_ids)))
    return owners


def _outcomes(tx: Transaction, tasks: Sequence[EndedTask]) -> Iterator[Owner]:
    """Yield the facts from which `tessera up` determines whether a plan's item was done."""
    queues = {row.queue for row in tx.all("all_queues") if row.name.endswith(LANDING_QUEUE_SUFFIX)}
    landings = [task.serial for task in tasks if task.queue in queues and task.state == DONE]
    rows = tx.all("last_outputs", serials=json_text(landings)) if landings else []
    outcomes = {row.serial: stored.outcome_in(lenient.decode(row.text, object)) for row in rows}
    for task in tasks:
        is_round = task.task_id.startswith(PLAN_ID_PREFIX) or round_of(task.task_id)[0]
        if task.queue in queues or (is_round and task.state != DONE):
            fact = removed_tasks.OUTCOME_FACT + json_text(remains_of(outcomes.get(task.serial)))
            if len(fact) <= _OWNER_CHARS_MAX:
                yield Owner(task.task_id, fact)


def with_remains(tx: Transaction, task_ids: Iterable[str]) -> set[str]:
    """Return those of `task_ids` that have a dead end, an event with text, or an owner."""
    wanted = sorted(task_ids)
    rows = tx.all("with_remains", task_ids=json_text(wanted), tombstones=TOMBSTONES) if wanted else []
    return {row.value for row in rows}
