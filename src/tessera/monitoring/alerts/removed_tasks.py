"""Take a task's title, error and question out of its alerts when the task is removed."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import ALERT_TASKS_NAMED
from tessera.monitoring.alerts.details import Dead, Details, Question, details_of, with_deaths
from tessera.monitoring.alerts.rows import AlertRow
from tessera.queue.leasing.handover import titles_of
from tessera.storage.port import Transaction

REMOVED_TEXT: Final = "(removed with its task)"


def quoted_task(details: Details) -> str | None:
    """Return the id of the task whose text an alert quotes."""
    return next(iter(details.task_ids), None)


def without_quotes(details: Details) -> Details:
    """Return an alert's details without the text of its task."""
    if isinstance(details, Question):
        return replace(details, title="", text=REMOVED_TEXT, template="")
    if isinstance(details, Dead):
        return replace(details, title="", error=REMOVED_TEXT)
    return details


def quoting_survivor(tx: Transaction, alert_id: str, details: Dead) -> Dead:
    """Make an alert name and quote the tasks that are left after others were erased."""
    rows = tx.all("first_tasks_of_alert", alert_id=alert_id, limit=ALERT_TASKS_NAMED)
    if not rows:
        return details
    title = titles_of(tx, [rows[0].serial]).get(rows[0].serial, "")
    fresh = with_deaths(None, details.cause, rows, title)
    return replace(details, first=fresh.first, title=fresh.title, error=fresh.error)


def alerts_quoting(tx: Transaction, serials: str, task_ids: Collection[str]) -> list[AlertRow]:
    """Lock and return the alerts that quote some tasks. `serials` is a JSON array of their serials."""
    rows: list[AlertRow] = tx.all("alerts_of_tasks", serials=serials)
    return [row for row in rows if quoted_task(details_of(row)) in task_ids]


def remove_quotes(tx: Transaction, alerts: Sequence[AlertRow]) -> None:
    """Save `alerts` without the text of their tasks."""
    for row in alerts:
        tx.write("rewrite_alert", alert_id=row.alert_id, details=json_text(without_quotes(details_of(row))))
