"""The operations that list and dismiss alerts."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin
from tessera.core.errors import NotFound
from tessera.core.operations.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339, rfc3339_or_none
from tessera.monitoring.alerts import bulk, older_alerts
from tessera.monitoring.alerts.details import details_of
from tessera.monitoring.alerts.messages import task_count, text_of, title_of
from tessera.monitoring.alerts.models import Alert, AlertRef, Alerts, AlertSent, ListAlerts
from tessera.monitoring.alerts.rows import AlertMessageRow, AlertRow, NodeRole
from tessera.storage.port import Transaction

ROLE: Final = "alerts"  # the role held by the one node that sends alerts


def alerts(tx: Transaction, runtime: Runtime, caller: Caller, request: ListAlerts) -> Alerts:
    """Return a page of open alerts, oldest first."""
    require_admin(caller)
    rows: list[AlertRow] = tx.all("alerts_page", after=request.after or "", limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "alert_id")
    role: NodeRole | None = tx.one("node_role", role=ROLE)
    messages: defaultdict[str, list[AlertMessageRow]] = defaultdict(list)
    for message in bulk.deliveries(tx, (row.alert_id for row in page)):
        messages[message.alert_id].append(message)
    return Alerts(
        alerts=[
            _to_model(row, messages[row.alert_id], tx.now)
            for row in older_alerts.redact_older_alerts(tx, page)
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
    messages = bulk.deliveries(tx, [request.alert_id])
    if alert.closed_at is not None:
        return _to_model(alert, messages, tx.now)
    outcome = f"dismissed by {caller.key_id or 'the owner of the store'}"
    runtime.reach("dismiss_alert.read")

    bulk.close_alerts(tx, {alert.alert_id: outcome}, messages)
    runtime.reach("dismiss_alert.written")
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
