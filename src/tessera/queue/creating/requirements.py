"""Store task *requirements*: the role and capabilities that an agent needs to claim a task.

Only a workspace's private queues use requirements. Many tasks have the same requirement, so each distinct
one is stored once per queue and has a numeric id.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.queue.rows import RequirementRow, TaskRow
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction

Requirement = tuple[int, str, str]  # queue number, role id, and capabilities as a JSON array


def capabilities_text(capabilities: Iterable[str]) -> str:
    """Serialize the capability names that a task requires of an agent, as a sorted JSON array."""
    return json_text(sorted(set(capabilities)))


def number_requirements(
    tx: Transaction, wanted: Iterable[Requirement]
) -> tuple[dict[Requirement, int], list[RequirementRow]]:
    """Look up or assign a numeric id for each task requirement in `wanted`.

    A requirement is the role and capabilities that an agent needs to claim a task in a given queue. Return
    `(ids, rows)`. `rows` holds the new requirements, which the caller must insert.
    """
    numbers: dict[Requirement, int] = {}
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


def _inherit_requirement(
    tx: Transaction, parent: TaskRow, children: list[NewTask]
) -> tuple[list[NewTask], list[RequirementRow]]:
    """Make `children` require the same agent role and capabilities as `parent`.

    Return the updated children, and any new `requirements` rows that the caller must insert. These rows are
    stored per queue, so a child in another queue may need a new one.
    """
    if parent.requirement is None:
        return children, []
    required: RequirementRow = tx.one("requirement_numbered", requirement=parent.requirement)
    wants = [(child.queue, required.role_id, required.capabilities) for child in children]
    numbers, missing = number_requirements(tx, wants)
    return [
        replace(child, requirement=numbers[want]) for child, want in zip(children, wants, strict=True)
    ], missing


def add_requirements(tx: Transaction, missing: Sequence[RequirementRow]) -> None:
    """Insert rows that state the role and capabilities needed to claim a task."""
    for row in missing:
        tx.save("add_requirement", row)
