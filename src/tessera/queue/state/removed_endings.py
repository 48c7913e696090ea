"""Report how a task ended after retention has removed it, from the facts in `retention/owners.py`."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from tessera.access.grants import Caller, sees_queue
from tessera.core.documents import lenient
from tessera.core.states import DONE, STATES
from tessera.queue.state import removed_tasks
from tessera.storage.port import Transaction

ENDING_FIELD: Final = "ending"  # of a `NotFound` error
RETRY_FACT: Final = "retry "
OUTCOME_FACT: Final = "outcome "


class Ending(Struct, frozen=True):
    """The last known replacement of a removed task, or else that task itself.

    Attributes:
        state: Its final state, or None if it is still stored.
        outcome: What remains of its output. None if that was not recorded, as by earlier releases, which
            recorded no replacements either.
    """

    task_id: str
    state: str | None = None
    outcome: dict[str, Any] | None = None


def ending_of(tx: Transaction, caller: Caller, task_id: str) -> Ending | None:
    """Return the ending of a removed task, or None if the caller may not read its queue."""
    ending = None
    ended_at = 0
    seen = set[str]()
    while task_id and task_id not in seen:
        seen.add(task_id)
        rows = removed_tasks.visible(tx, caller, task_id)
        if not rows:
            return Ending(task_id) if ending else None
        last = rows[-1]
        if not sees_queue(caller, last.queue_name):
            return None
        if last.at < ended_at:  # the last replacement links back to an earlier one
            break
        facts = [row.value for row in tx.all("facts_of_removed", task_id=task_id)]
        ending = Ending(task_id, STATES[last.state], lenient.decode(_fact(facts, OUTCOME_FACT), dict))
        ended_at = last.at
        task_id = "" if last.state == DONE else _fact(facts, RETRY_FACT)
    return ending


def _fact(facts: list[str], prefix: str) -> str:
    return next((fact.removeprefix(prefix) for fact in facts if fact.startswith(prefix)), "")
