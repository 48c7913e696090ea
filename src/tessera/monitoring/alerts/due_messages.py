"""Decide which alert messages are due at a given time, without any I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache, partial

from tessera.monitoring.alerts.details import Details, Stalled, details_of
from tessera.monitoring.alerts.rows import AlertMessageRow, AlertRow
from tessera.monitoring.alerts.rules_file import Rule, Rules

Messages = Mapping[tuple[str, str], AlertMessageRow]  # delivery state by (alert id, channel)


def due_by_channel(
    rules: Rules, alerts: Iterable[AlertRow], messages: Messages, now: int
) -> dict[str, list[AlertRow]]:
    """Return the alerts that are due to be sent, keyed by channel name.

    Each list starts with the alerts that were never delivered, followed by those delivered longest ago. Ties
    go to the alert with fewer attempts, so that an alert that keeps failing cannot block the others.
    """
    due: dict[str, list[AlertRow]] = {name: [] for name in rules.channels}
    rule_for = cache(rules.rule_for)
    for alert in alerts:
        details = details_of(alert)
        for name, alerts_due in due.items():
            rule = rule_for(name, alert.about, details.queues)
            sent = messages.get((alert.alert_id, name))
            if rule is not None and _is_due(alert, details, rule, sent, now):
                alerts_due.append(alert)
    for name, alerts_due in due.items():
        alerts_due.sort(key=partial(_delivery_order, messages, name))
    return due


def _delivery_order(messages: Messages, channel: str, alert: AlertRow) -> tuple[int, int]:
    sent = messages.get((alert.alert_id, channel))
    return (0, 0) if sent is None else (sent.told_at or 0, sent.sends + sent.ends)


def _is_due(alert: AlertRow, details: Details, rule: Rule, sent: AlertMessageRow | None, now: int) -> bool:
    if rule.quiet is not None and rule.quiet.contains(now):
        return False
    if alert.closed_at is not None:
        return sent is not None  # the closing message is still pending
    if sent is None:
        since = details.since if isinstance(details, Stalled) else alert.opened_at
        return now >= since + rule.after_us
    # the last attempt failed or its result is unknown
    if sent.told_at is None or (sent.sent_at or 0) > sent.told_at:
        return True
    return rule.repeat_us is not None and now >= sent.told_at + rule.repeat_us
