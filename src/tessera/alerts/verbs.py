"""What people are told of, as a list; and an end to what needs nobody any more."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.alerts import bulk
from tessera.alerts.details import details_of
from tessera.alerts.messages import tasks_in, text_of, title_of
from tessera.alerts.models import Alert, AlertRef, Alerts, AlertSent, ListAlerts
from tessera.alerts.rows import AlertMessageRow, AlertRow, NodeRole
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import NotFound
from tessera.core.paging import page_of
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.storage.port import Transaction

ROLE: Final = "alerts"  # of the one node that tells


def alerts(tx: Transaction, runtime: Runtime, caller: Caller, ask: ListAlerts) -> Alerts:
    """A page of what people are told of and what is not over, oldest first."""
    grants.is_admin(caller)
    rows: list[AlertRow] = tx.all("alerts_page", after=ask.after or "", limit=ask.limit + 1)
    page, after = page_of(rows, ask.limit, "alert_id")
    role: NodeRole | None = tx.one("node_role", role=ROLE)
    messages: defaultdict[str, list[AlertMessageRow]] = defaultdict(list)
    for message in bulk.deliveries(tx, (row.alert_id for row in page)):
        messages[message.alert_id].append(message)
    return Alerts(
        alerts=[_shown(row, messages[row.alert_id], tx.now) for row in page],
        is_watched=role is not None and role.expires_at > tx.now,
        next=after,
    )


def dismiss_alert(tx: Transaction, runtime: Runtime, caller: Caller, ask: AlertRef) -> Alert:
    """End an alert that needs nobody any more: its channels are told so, and it is not repeated. What it is
    about stays as it is. One that is over changes no more.
    """
    grants.is_admin(caller)
    alert: AlertRow | None = tx.one("alert_named", alert_id=ask.alert_id)
    if alert is None:
        raise NotFound("no such alert: tessera alerts list shows what there is")
    messages = bulk.deliveries(tx, [ask.alert_id])
    if alert.closed_at is not None:
        return _shown(alert, messages, tx.now)
    outcome = f"dismissed by {caller.key_id or 'the owner of the store'}"
    runtime.reach("dismiss_alert.read")

    bulk.close(tx, {alert.alert_id: outcome}, messages)
    runtime.reach("dismiss_alert.written")
    return _shown(replace(alert, closed_at=tx.now, outcome=outcome), messages, tx.now)


def _shown(row: AlertRow, messages: list[AlertMessageRow], now: int) -> Alert:
    details = details_of(row)
    return Alert(
        alert_id=row.alert_id,
        about=row.about,
        title=title_of(details),
        text=text_of(details, now),
        queues=list(details.queues),
        task_ids=details.task_ids,
        tasks=tasks_in(details),
        sent=[AlertSent(one.channel, one.sends, rfc3339_or_none(one.told_at)) for one in messages],
        opened_at=rfc3339(row.opened_at),
        closed_at=rfc3339_or_none(row.closed_at),
        outcome=row.outcome,
    )
