"""List, dismiss and close alerts. Alerts are read and closed in bulk, with only a few SQL statements."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin
from tessera.core.canonical_json import json_text
from tessera.core.errors import NotFound
from tessera.core.grouping import group_by
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.monitoring.alerts import details
from tessera.monitoring.alerts.details import details_of
from tessera.monitoring.alerts.messages import task_count, text_of, title_of
from tessera.monitoring.alerts.models import Alert, AlertRef, Alerts, AlertSent, ListAlerts
from tessera.monitoring.alerts.rows import AlertMessageRow, AlertRow, NodeRole
from tessera.storage.port import Transaction

ROLE: Final = "alerts"  # the role held by the one node that sends alerts
_IDS_PER_READ: Final = 1_000  # D1 compares each read as one value, which must stay under 2 MB


def alerts(tx: Transaction, runtime: Runtime, caller: Caller, request: ListAlerts) -> Alerts:
    """Return a page of open alerts, oldest first."""
    require_admin(caller)
    rows: list[AlertRow] = tx.all("alerts_page", after=request.after or "", limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "alert_id")
    role: NodeRole | None = tx.one("node_role", role=ROLE)
    messages = group_by(deliveries(tx, (row.alert_id for row in page)), lambda message: message.alert_id)
    return Alerts(
        alerts=[
            _to_model(row, messages.get(row.alert_id, []), tx.now)
            for row in details.redact_older_alerts(tx, page)
        ],
        is_watched=role is not None and role.expires_at > tx.now,
        next=after,
    )


def dismiss_alert(tx: Transaction, runtime: Runtime, caller: Caller, request: AlertRef) -> Alert:
    """Close an alert, which stops its reminders and sends its channels a closing message.

    The alert's tasks or queue are not affected. Dismissing a closed alert changes nothing.
    """
    require_admin(caller)
    alert: AlertRow | None = tx.one("alert_named", alert_id=request.alert_id)
    if alert is None:
        raise NotFound("the alert does not exist: run `tessera alerts list` to see open alerts")
    messages = deliveries(tx, [request.alert_id])
    if alert.closed_at is not None:
        return _to_model(alert, messages, tx.now)
    outcome = f"dismissed by {caller.key_id or 'the owner of the store'}"
    runtime.crash_point("dismiss_alert.read")

    close_alerts(tx, {alert.alert_id: outcome}, messages)
    runtime.crash_point("dismiss_alert.written")
    return _to_model(replace(alert, closed_at=tx.now, outcome=outcome), messages, tx.now)


def _to_model(row: AlertRow, messages: list[AlertMessageRow], now: int) -> Alert:
    details = details_of(row)
    return Alert(
        alert_id=row.alert_id,
        about=row.about,
        title=title_of(details),
        text=text_of(details, now),
        queues=list(details.queues),
        task_ids=details.task_ids,
        tasks=task_count(details),
        sent=[
            AlertSent(message.channel, message.sends, rfc3339_or_none(message.told_at))
            for message in messages
        ],
        opened_at=rfc3339(row.opened_at),
        closed_at=rfc3339_or_none(row.closed_at),
        outcome=row.outcome,
    )


class _Closing(Struct, frozen=True):
    alert_id: str
    outcome: str
    closed_at: int


def closing_times(tx: Transaction, alert_ids: Iterable[str]) -> dict[str, int | None]:
    """Return each alert's closing time, keyed by alert id. The time is None for an open alert.

    Call this before changing alerts. On PostgreSQL it also takes a lock, held until the transaction ends,
    that keeps other transactions from changing any alert.
    """
    return {row.alert_id: row.closed_at for row in _read_by_ids(tx, "alert_states", alert_ids)}


def deliveries(tx: Transaction, alert_ids: Iterable[str]) -> list[AlertMessageRow]:
    """Return the alerts' delivery states, one row for each alert and channel that was tried."""
    return _read_by_ids(tx, "alert_messages_of", alert_ids)


def close_alerts(tx: Transaction, outcomes: Mapping[str, str], messages: Iterable[AlertMessageRow]) -> None:
    """Close alerts. `outcomes` maps each alert id to the reason for closing it.

    `messages` must hold the delivery states of these alerts, as returned by `deliveries()`. Only the channels
    that were sent an alert are later notified that it has closed.
    """
    if outcomes:
        tx.save_all("close_alert", [_Closing(*item, tx.now) for item in outcomes.items()])
    undelivered = [row for row in messages if row.sent_at is None and row.told_at is None]
    if undelivered:
        tx.save_all("put_alert_message", [replace(row, is_over=1) for row in undelivered])


def _read_by_ids(tx: Transaction, statement: str, alert_ids: Iterable[str]) -> list[Any]:
    ids = sorted(alert_ids)
    return [
        row
        for start in range(0, len(ids), _IDS_PER_READ)
        for row in tx.all(statement, alert_ids=json_text(ids[start : start + _IDS_PER_READ]))
    ]
