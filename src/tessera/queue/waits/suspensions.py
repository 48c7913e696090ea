"""Find the tasks that use `update_waits`, and those among them that are suspended."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.queue.waits.rows import WaitsRow
from tessera.storage.port import Transaction

FOR_BUDGET: Final = (
    '{"":null}'  # `awaited_column` of a task that waits for its budget; no mailbox has this name
)


def of_tasks(tx: Transaction, serials: Iterable[int]) -> dict[int, WaitsRow]:
    """Return a row for each of the given tasks that uses `update_waits`, keyed by serial."""
    wanted = sorted(serials)
    return {row.serial: row for row in tx.all("waits_of", serials=json_text(wanted))} if wanted else {}


def suspended(tx: Transaction, serials: Iterable[int]) -> set[int]:
    """Return those of the given tasks whose last lease ended with a suspension."""
    return {serial for serial, row in of_tasks(tx, serials).items() if row.is_suspended}


def mailboxes_of(row: WaitsRow | None) -> dict[str, str | None]:
    """Return the schema for each mailbox that a task waits for. Empty unless the task is suspended."""
    return msgspec.json.decode(row.awaited) if row and row.is_suspended and row.awaited else {}


def awaited_column(mailboxes: dict[str, str | None], limit: str | None) -> str | None:
    """Return the `awaited_column` column for the schemas of some mailboxes, and the resource of a limit."""
    return json_text(mailboxes | ({"": limit} if limit else {})) if mailboxes or limit else None


def limit_of(row: WaitsRow) -> str | None:
    """Return the resource whose limit a suspended task waits for, or None."""
    return mailboxes_of(row).get("")
