"""Follow the label `tessera:origin`, which links a delegated task to what its sender was working on.

The label is a digest of a task's id or of a conversation's. A task's parts are therefore in the label index,
but the task that a part belongs to has to be recognised among likely candidates.

Why: docs/decisions/web-ui.md#a-job-is-a-workflow
"""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.task_addresses import ORIGIN, origin_of
from tessera.monitoring.workflows.rows import MemberRow
from tessera.storage.port import Transaction

LEVELS_MAX: Final = 7  # enough to go up three delegations, and down again
CANDIDATES_MAX: Final = 1_000  # from each source
SEARCHES_MAX: Final = 5  # for the tasks that parts belong to, on each level


def _linked_rows(tx: Transaction, serials: list[int], limit: int) -> list[MemberRow]:
    """Return about `limit` tasks at most that any kind of link connects with `serials`, nearest first."""
    found: dict[int, MemberRow] = {}
    followed: set[str] = set()
    for _ in range(LEVELS_MAX):
        rows: list[MemberRow] = tx.all("workflow_members", serials=json_text(serials), limit=limit)
        found |= {row.serial: row for row in rows}
        if len(found) >= limit:
            break
        own = {origin_of(row.task_id) for row in rows if row.attempts} - followed
        followed |= own
        parts = {origin: row for row in rows if (origin := row.origin) and origin not in followed}
        followed.update(parts)
        labels = [f"{ORIGIN}={origin}" for origin in sorted({*own, *parts})]
        reached = tx.all("tasks_with_labels", labels=json_text(labels), limit=limit) if labels else []
        wholes = [serial for part in list(parts.values())[:SEARCHES_MAX] for serial in _whole_of(tx, part)]
        serials = sorted({*wholes, *(row.value for row in reached)} - found.keys())
        if not serials:
            break
    return list(found.values())


def _whole_of(tx: Transaction, part: MemberRow) -> list[int]:
    """Return the serial of the task for which `part` was delegated, or nothing if none is found."""
    label = f"{ORIGIN}={part.origin}"
    rows = tx.all("possible_wholes", serial=part.serial, queue=part.queue, label=label, limit=CANDIDATES_MAX)
    return [row.serial for row in rows if origin_of(row.task_id) == part.origin]
