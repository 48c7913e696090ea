"""Find suspended tasks, report what they wait for, and wake them early.

A task is *suspended* if `update_waits` ended its last lease. One that waits only for a timer, a message, a
limit or its budget is stored as ready, with a delay. The SQL view `suspended_tasks` identifies these tasks
for every count, filter and row.

Why: docs/decisions/applications.md#suspended-tasks
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.states import READY, WAIT_REASONS, WAITING
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks, transitions
from tessera.queue.waits.rows import WaitsRow
from tessera.storage.port import Transaction

# The `awaited` column of a task that waits for its budget. No mailbox has the empty name.
FOR_BUDGET: Final = '{"":null}'


def of_tasks(tx: Transaction, serials: Iterable[int]) -> dict[int, WaitsRow]:
    """Return a row for each of the given tasks that uses `update_waits`, keyed by serial."""
    wanted = sorted(serials)
    return {row.serial: row for row in tx.all("waits_of", serials=json_text(wanted))} if wanted else {}


def suspended(tx: Transaction, serials: Iterable[int]) -> set[int]:
    """Return those of the given tasks whose last lease ended with a suspension."""
    return {serial for serial, row in of_tasks(tx, serials).items() if row.is_suspended}


def with_groups(tx: Transaction, serials: Iterable[int]) -> set[int]:
    """Return those of the given tasks that run beside their children, which `update_waits` has put in groups.

    Any other task waits for its children, even if it was once suspended, as a claim does for a spent budget.
    """
    wanted = sorted(serials)
    return {row.value for row in tx.all("with_groups", serials=json_text(wanted))} if wanted else set()


def mailboxes_of(row: WaitsRow | None) -> dict[str, str | None]:
    """Return the schema for each mailbox that a task waits for. Empty unless the task is suspended."""
    return msgspec.json.decode(row.awaited) if row and row.is_suspended and row.awaited else {}


def awaited_column(mailboxes: dict[str, str | None], limit: str | None) -> str | None:
    """Encode what a task waits for as its `awaited` column.

    The column maps each mailbox to its schema. The empty name maps to the resource of an awaited limit.
    """
    return json_text(mailboxes | ({"": limit} if limit else {})) if mailboxes or limit else None


def limit_of(row: WaitsRow) -> str | None:
    """Return the resource whose limit a suspended task waits for, or None."""
    return mailboxes_of(row).get("")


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


def wake(tx: Transaction, task: TaskRow, key_id: str | None) -> None:
    """Let a suspended task be claimed now. One that awaits neither children nor answers is only delayed."""
    if task.state == WAITING:
        tasks.move(tx, task, transitions.woken(task, tx.now), "dependencies_met", key_id)
    elif task.state == READY and task.due is not None:
        tasks.edit(tx, task, replace(transitions.revised(task), updated_at=tx.now, due=None, not_before=None))
