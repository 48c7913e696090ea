"""Find the tasks that use `update_waits`, and those among them that are suspended."""

from __future__ import annotations

from collections.abc import Iterable

from tessera.core.canonical_json import json_text
from tessera.storage.port import Transaction
from tessera.waits.rows import WaitsRow


def of_tasks(tx: Transaction, serials: Iterable[int]) -> dict[int, WaitsRow]:
    """Return a row for each of the given tasks that uses `update_waits`, keyed by serial."""
    wanted = sorted(serials)
    return {row.serial: row for row in tx.all("waits_of", serials=json_text(wanted))} if wanted else {}


def suspended(tx: Transaction, serials: Iterable[int]) -> set[int]:
    """Return those of the given tasks whose last lease ended with a suspension."""
    return {serial for serial, row in of_tasks(tx, serials).items() if row.is_suspended}
