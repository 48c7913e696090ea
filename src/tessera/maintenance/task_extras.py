"""Export and import the messages, budgets and step inputs of tasks."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import asdict

from tessera.core.canonical_json import canonical
from tessera.core.limits import MESSAGE_VALUE_BYTES_MAX
from tessera.core.models import raw
from tessera.core.times.timestamps import rfc3339
from tessera.maintenance.entries import (
    BudgetEntry,
    Entry,
    Extra,
    MessageEntry,
    NamedBudgetEntry,
    StepInputEntry,
)
from tessera.maintenance.export_files import Pages, cursor_number
from tessera.maintenance.import_plan import LeftOut, Plan, instant
from tessera.storage.port import Transaction

_ROWS_PER_READ: Final = 50
# By the statement that reads them, how rows become entries.
ENTRIES: Final[dict[str, Callable[..., Entry]]] = {
    "exported_messages": lambda value, sent_at, is_received, **fields: MessageEntry(
        value=raw(value), sent_at=rfc3339(sent_at), is_received=bool(is_received), **fields
    ),
    "exported_budgets": lambda **fields: BudgetEntry(**budget_fields(BudgetEntry, fields)),
    "exported_step_inputs": lambda number, **fields: StepInputEntry(**fields),
}


def budget_fields(entry: type[BudgetEntry | NamedBudgetEntry], row: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a budget's entry, from those of its row."""
    fields = {name: row[name] for name in entry.__struct_fields__}
    return fields | {"unpriced_tokens": row["unpriced_tokens"] or UNSET}


def exported(tx: Transaction, statement: str, queues: str, after: str) -> Pages:
    """Yield the entries that `statement` reads, for the tasks in `queues` (a JSON array of numbers)."""
    serial, number = map(cursor_number, after.partition("/")[::2])
    while rows := tx.all(statement, queues=queues, serial=serial, number=number, limit=_ROWS_PER_READ):
        for row in rows:
            fields: dict[str, Any] = asdict(row)
            serial = fields.pop("serial")
            number = row.number
            yield f"{serial}/{number}", [ENTRIES[statement](**fields)]


def take(plan: Plan, entry: Extra) -> bool:
    """Add an entry to an import. Return False if the store already has it."""
    fields = asdict(entry)
    if isinstance(entry, MessageEntry):
        fields["value"] = canonical(entry.value, "value", MESSAGE_VALUE_BYTES_MAX)
        fields |= {"sent_at": instant(entry.sent_at, "sent_at"), "is_received": int(entry.is_received)}
        place = {name: fields[name] for name in ("task_id", "number", "key")}
        if known := plan.tx.all("stored_messages", **place):
            if [row.value for row in known] != [entry.key]:
                raise LeftOut("the task has received other messages in this store")
            return False
        statements = ["import_message"]
    elif isinstance(entry, BudgetEntry):
        if plan.tx.one("stored_budget", task_id=entry.task_id):
            return False
        fields["unpriced_tokens"] = entry.unpriced_tokens or 0
        statements = ["import_budget", "join_budget"]
    else:
        if plan.tx.one("stored_step_input", task_id=entry.task_id, key=entry.key):
            return False
        statements = ["import_step_input"]
    for statement in statements:
        plan.then(partial(plan.tx.save_any, statement, [SimpleNamespace(**fields)]))
    return True
