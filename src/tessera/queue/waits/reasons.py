"""Report what tasks wait for.

A task that waits only for a timer, a message, a limit or its budget is stored as ready, with a delay. The SQL
view `suspended_tasks` identifies these tasks for every count, filter and row.

Why: docs/decisions/applications.md#suspended-tasks
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.states import READY, WAIT_REASONS
from tessera.queue.rows import TaskRow
from tessera.queue.waits.suspensions import FOR_BUDGET
from tessera.storage.port import Transaction


def wait_reasons(tx: Transaction, tasks: Sequence[TaskRow]) -> dict[int, str]:
    """Return what each of the given tasks waits for, if anything, keyed by serial."""
    stored = {task.serial: WAIT_REASONS[task.wait_reason] for task in tasks if task.wait_reason is not None}
    return stored | reasons_of_delayed(
        tx, (task.serial for task in tasks if task.state == READY and task.due)
    )


def reasons_of_delayed(tx: Transaction, serials: Iterable[int]) -> dict[int, str]:
    """Return what each task waits for, if it is stored as ready but shown as waiting."""
    wanted = sorted(serials)
    rows = tx.all("suspended_among", serials=json_text(wanted), now=tx.now) if wanted else []
    return {row.serial: reason_for(row.awaited) for row in rows}


def reason_for(awaited: str | None) -> str:
    """Return the `wait_reason` for the `awaited` column of a suspended task."""
    if awaited is None:
        return "timer"
    if limit := msgspec.json.decode(awaited).get(""):
        return f"limit:{limit}"
    return "budget" if awaited == FOR_BUDGET else "messages"
