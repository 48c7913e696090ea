"""Read and close alerts in bulk, using only a few SQL statements."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.monitoring.alerts.rows import AlertMessageRow
from tessera.storage.port import Transaction

_IDS_PER_READ: Final = 1_000  # D1 compares each read as one value, which must stay under 2 MB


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
    if undelivered := [replace(row, is_over=1) for row in messages if row.sent_at is row.told_at is None]:
        tx.save_all("put_alert_message", undelivered)


def _read_by_ids(tx: Transaction, statement: str, alert_ids: Iterable[str]) -> list[Any]:
    ids = sorted(alert_ids)
    return [
        row
        for start in range(0, len(ids), _IDS_PER_READ)
        for row in tx.all(statement, alert_ids=json_text(ids[start : start + _IDS_PER_READ]))
    ]
