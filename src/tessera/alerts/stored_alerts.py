"""What is stored of alerts: what people are told of, and what each channel was sent. Each function is a
transaction of its own.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from tessera.alerts import bulk
from tessera.alerts.details import text_of
from tessera.alerts.detection import Found, Member
from tessera.alerts.due_messages import Messages
from tessera.alerts.node_role import holds_role
from tessera.alerts.rows import AlertMessageRow, AlertRow
from tessera.core.clock_and_chance import Runtime
from tessera.storage.port import Transaction


class Sent(Struct, frozen=True):
    """A message about an alert on its way to a channel: how often it may have arrived before, and whether the
    channel ever took it.
    """

    alert: AlertRow
    before: int
    was_told: bool

    @property
    def is_end(self) -> bool:
        """Whether it tells that the alert is over."""
        return self.alert.closed_at is not None


def store_found(tx: Transaction, runtime: Runtime, holder: str, found: Found) -> bool:
    """Store what a look has found. False, with nothing changed, if another node tells by now, or an alert has
    ended since: look again.
    """
    if not holds_role(tx, holder):
        return False
    known = {change.alert_id for change in found.changes if change.alert_id is not None} | found.over.keys()
    if any(closed_at is not None for closed_at in bulk.closing_times(tx, known).values()):
        return False
    messages = bulk.deliveries(tx, found.over)
    runtime.reach("alerts.read")

    added: list[AlertRow] = []
    changed: list[AlertRow] = []
    members: list[Member] = []
    for change in found.changes:
        alert_id = change.alert_id or runtime.new_id("al_")
        row = AlertRow(alert_id, change.about, change.subject, text_of(change.details), tx.now, None, None)
        (added if change.alert_id is None else changed).append(row)
        members += [Member(alert_id, serial) for serial in change.members]
    for statement, rows in (("add_alert", added), ("change_alert", changed), ("add_alert_task", members)):
        if rows:
            tx.save_all(statement, rows)
    bulk.close(tx, found.over, messages)
    tx.write("set_meta", name="alerts_place", value=found.place)
    runtime.reach("alerts.written")
    return True


def begin_to_send(
    tx: Transaction, runtime: Runtime, holder: str, channel: str, wanted: list[AlertRow], seen: Messages
) -> list[Sent]:
    """Note that messages about some alerts are about to leave for a channel. Gives those that may: none if
    another node tells by now, and none about an alert that was closed, or of which something was sent, since
    it was `seen`.
    """
    if not holds_role(tx, holder):
        return []
    closed_at, stored = _current(tx, channel, [alert.alert_id for alert in wanted])
    sent, rows = [], []
    for alert in wanted:
        before = stored.get(alert.alert_id)
        if before != seen.get((alert.alert_id, channel)) or closed_at[alert.alert_id] != alert.closed_at:
            continue
        row = before or AlertMessageRow(alert.alert_id, channel, 0, 0, None, None, 0)
        one = Sent(alert, row.sends + row.ends, row.told_at is not None)
        rows.append(
            replace(row, sends=row.sends + (not one.is_end), ends=row.ends + one.is_end, sent_at=tx.now)
        )
        sent.append(one)
    if rows:
        tx.save_all("put_alert_message", rows)
    return sent


def end_to_send(
    tx: Transaction, runtime: Runtime, channel: str, sent: list[Sent], took: bool, was_reached: bool
) -> None:
    """Note what came of them: the channel took them, or surely did not. If it was not even reached, they
    never left.
    """
    closed_at, stored = _current(tx, channel, [one.alert.alert_id for one in sent])
    rows = []
    for one in sent:
        row = stored[one.alert.alert_id]
        if took:
            rows.append(replace(row, told_at=tx.now, is_over=int(one.is_end)))
        else:
            is_unheard = closed_at[row.alert_id] is not None and row.told_at is None and not one.is_end
            sends, ends = row.sends, row.ends
            if not was_reached:
                sends, ends = sends - (not one.is_end), ends - one.is_end
            rows.append(replace(row, sends=sends, ends=ends, sent_at=None, is_over=int(is_unheard)))
    tx.save_all("put_alert_message", rows)


def _current(
    tx: Transaction, channel: str, alert_ids: list[str]
) -> tuple[dict[str, int | None], dict[str, AlertMessageRow]]:
    """Return the alerts' closing times and their delivery state for one channel, both by id."""
    closed_at = bulk.closing_times(tx, alert_ids)
    return closed_at, {row.alert_id: row for row in bulk.deliveries(tx, alert_ids) if row.channel == channel}
