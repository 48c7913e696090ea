"""Store the role and capabilities that an agent needs to claim a task (its *requirement*).

Requirements are a multi-tenant feature: only tasks in a tenant's private queues have one. Each distinct
requirement in a queue is stored once and identified by a number.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.queue.rows import RequirementRow, TaskRow
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction

Wanted = tuple[int, str, str]  # queue number, role id, and capabilities as a JSON array


def capabilities_text(capabilities: Iterable[str]) -> str:
    """Serialize capabilities so that equal sets produce the same text."""
    return json_text(sorted(set(capabilities)))


def numbered(tx: Transaction, wanted: Iterable[Wanted]) -> tuple[dict[Wanted, int], list[RequirementRow]]:
    """Look up or assign a numeric id for each (queue, role, capabilities) entry in `wanted`.

    Return `(numbers, rows)`. `rows` holds the entries that are new, which the caller must insert.
    """
    numbers: dict[Wanted, int] = {}
    missing: list[RequirementRow] = []
    for queue, role_id, capabilities in sorted(set(wanted)):
        known: RequirementRow | None = tx.one(
            "requirement_like", queue=queue, role_id=role_id, capabilities=capabilities
        )
        if known is None:
            number = tx.one("next_requirement").value + len(missing)
            known = RequirementRow(number, queue, role_id, capabilities)
            missing.append(known)
        numbers[queue, role_id, capabilities] = known.requirement
    return numbers, missing


def inherited(
    tx: Transaction, parent: TaskRow, children: list[NewTask]
) -> tuple[list[NewTask], list[RequirementRow]]:
    """Give the children the same required role and capabilities as their parent.

    Return `(children, rows)`. Requirements are stored once per queue, so a child in another queue may need a
    new row. The caller must insert these `rows`.
    """
    if parent.requirement is None:
        return children, []
    required: RequirementRow = tx.one("requirement_numbered", requirement=parent.requirement)
    wants = [(child.queue, required.role_id, required.capabilities) for child in children]
    numbers, missing = numbered(tx, wants)
    return [
        replace(child, requirement=numbers[want]) for child, want in zip(children, wants, strict=True)
    ], missing


def add(tx: Transaction, missing: Sequence[RequirementRow]) -> None:
    """Insert rows that state the role and capabilities needed to claim a task."""
    for row in missing:
        tx.save("add_requirement", row)
