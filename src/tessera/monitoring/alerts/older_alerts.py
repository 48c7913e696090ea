"""Redact the alerts that version 0.5 opened, whose title or text may quote a credential without its name."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.monitoring.alerts.details import Dead, Question, details_of
from tessera.monitoring.alerts.rows import AlertRow
from tessera.queue.leasing import handover
from tessera.queue.state import tasks, titles
from tessera.storage.port import Transaction


def redact_older_alerts(tx: Transaction, alerts: Sequence[AlertRow]) -> list[AlertRow]:
    """Return the alerts without the credentials in the inputs of their first tasks."""
    task_ids = [next(iter(details_of(alert).task_ids), None) for alert in alerts]
    ids_by_serial = {task.serial: task_id for task_id, task in tasks.named(tx, task_ids).items()}
    if not ids_by_serial:
        return list(alerts)
    inputs = handover.titled_inputs(tx, list(ids_by_serial))
    briefs = {ids_by_serial[serial]: brief for serial, _, brief in inputs}
    return [
        _redact_alert(alert, briefs.get(task_id or "", ""))
        for alert, task_id in zip(alerts, task_ids, strict=True)
    ]


def _redact_alert(alert: AlertRow, brief: str) -> AlertRow:
    details = details_of(alert)
    if isinstance(details, Dead):
        details = replace(
            details, title=titles.displayed(details.title, brief), error=redact(details.error, brief)
        )
    elif isinstance(details, Question):
        details = replace(
            details, title=titles.displayed(details.title, brief), text=redact(details.text, brief)
        )
    return replace(alert, details=json_text(details))
