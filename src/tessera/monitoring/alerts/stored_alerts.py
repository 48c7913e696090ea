"""The transactions of the node (service process) that is elected to send alerts.

One node holds the sender role under a lease. If that node's process exits, another node on the same machine
takes over immediately. Nodes on other machines take over when the lease expires.
"""

from __future__ import annotations

import os
import platform
from pathlib import Path
from typing import Final

import psutil
from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import ALERT_ROLE_SECONDS, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.monitoring.alerts import operations
from tessera.monitoring.alerts.details import quoted_task, without_quotes
from tessera.monitoring.alerts.detection import AlertChange, AlertTask, Messages, PollResult
from tessera.monitoring.alerts.operations import ROLE
from tessera.monitoring.alerts.rows import AlertMessageRow, AlertRow, NodeRole
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

_BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"  # Linux only


class Delivery(Struct, frozen=True):
    """A message about an alert, on its way to a channel.

    `sent_before` counts earlier messages about this alert, including those whose delivery is uncertain.
    `was_delivered` is true if at least one of them definitely arrived.
    """

    alert: AlertRow
    sent_before: int
    was_delivered: bool

    @property
    def is_closing(self) -> bool:
        """True if this message announces that the alert has closed."""
        return self.alert.closed_at is not None


def save_poll(tx: Transaction, runtime: Runtime, holder: str, found: PollResult) -> bool:
    """Save the new, updated and closed alerts that a poll of the store found.

    `holder` identifies this process. Return False, and save nothing, if another process is now in charge of
    alerts, or if an alert in `found` has been closed since the poll.
    """
    changes = _without_removed_tasks(tx, found.changes)
    if not holds_role(tx, holder):
        return False
    alert_ids = {change.alert_id for change in found.changes if change.alert_id is not None}
    alert_ids.update(found.closed)
    if any(closed_at is not None for closed_at in operations.closing_times(tx, alert_ids).values()):
        return False
    messages = operations.deliveries(tx, found.closed)
    runtime.crash_point("alerts.read")

    added: list[AlertRow] = []
    changed: list[AlertRow] = []
    members: list[AlertTask] = []
    for change in changes:
        alert_id = change.alert_id or runtime.new_id("al_")
        row = AlertRow(
            alert_id,
            change.about,
            change.subject,
            json_text(change.details),
            tx.now,
            closed_at=None,
            outcome=None,
        )
        (added if change.alert_id is None else changed).append(row)
        members += [AlertTask(alert_id, serial) for serial in change.members]
    for statement, rows in (("add_alert", added), ("change_alert", changed), ("add_alert_task", members)):
        if rows:
            tx.save_all(statement, rows)
    operations.close_alerts(tx, found.closed, messages)
    tx.write("set_meta", name="alerts_place", value=found.place)
    runtime.crash_point("alerts.written")
    return True


def _without_removed_tasks(tx: Transaction, changes: list[AlertChange]) -> list[AlertChange]:
    """Drop the quotes of, and the links to, the tasks that were removed since the poll."""
    existing_quoted = tasks.named(tx, (quoted_task(change.details) for change in changes))
    members = json_text([serial for change in changes for serial in change.members])
    existing = {row.value for row in tx.all("existing_tasks", serials=members)} if changes else set()
    return [
        replace(
            change,
            details=change.details
            if quoted_task(change.details) in existing_quoted
            else without_quotes(change.details),
            members=[serial for serial in change.members if serial in existing],
        )
        for change in changes
    ]


def begin_delivery(
    tx: Transaction, runtime: Runtime, holder: str, channel: str, wanted: list[AlertRow], seen: Messages
) -> list[Delivery]:
    """Record an attempt to send the `wanted` alerts to a channel, and return the messages to send.

    `holder` identifies this process. Nothing is returned if another process is now in charge of alerts.

    `seen` is the caller's snapshot of each alert's delivery state. An alert is skipped if it has been closed,
    or its delivery state has changed, since that snapshot.
    """
    if not holds_role(tx, holder):
        return []
    closed_at, stored = _current(tx, channel, [alert.alert_id for alert in wanted])
    sent = []
    rows = []
    for alert in wanted:
        before = stored.get(alert.alert_id)
        if before != seen.get((alert.alert_id, channel)) or closed_at[alert.alert_id] != alert.closed_at:
            continue
        row = before or AlertMessageRow(
            alert.alert_id, channel, sends=0, ends=0, sent_at=None, told_at=None, is_over=0
        )
        delivery = Delivery(alert, row.sends + row.ends, row.told_at is not None)
        rows.append(replace(_count_attempts(row, delivery, 1), sent_at=tx.now))
        sent.append(delivery)
    if rows:
        tx.save_all("put_alert_message", rows)
    return sent


def finish_delivery(
    tx: Transaction, runtime: Runtime, channel: str, sent: list[Delivery], delivered: bool, was_reached: bool
) -> None:
    """Record whether messages were delivered. Do not call this if the outcome is unknown.

    If the request never reached the receiver (`was_reached` is false), it does not count as an attempt.
    """
    closed_at, stored = _current(tx, channel, [delivery.alert.alert_id for delivery in sent])
    rows = []
    for delivery in sent:
        row = stored[delivery.alert.alert_id]
        if delivered:
            rows.append(replace(row, told_at=tx.now, is_over=int(delivery.is_closing)))
        else:
            never_delivered = (
                closed_at[row.alert_id] is not None and row.told_at is None and not delivery.is_closing
            )
            if not was_reached:
                row = _count_attempts(row, delivery, -1)
            rows.append(replace(row, sent_at=None, is_over=int(never_delivered)))
    tx.save_all("put_alert_message", rows)


def _count_attempts(row: AlertMessageRow, delivery: Delivery, number: int) -> AlertMessageRow:
    """Add `number` to the attempts to send the closing message, or else to those to send the alert."""
    if delivery.is_closing:
        return replace(row, ends=row.ends + number)
    return replace(row, sends=row.sends + number)


def _current(
    tx: Transaction, channel: str, alert_ids: list[str]
) -> tuple[dict[str, int | None], dict[str, AlertMessageRow]]:
    """Return the alerts' closing times and their delivery states for `channel`, both keyed by alert id."""
    closed_at = operations.closing_times(tx, alert_ids)
    return closed_at, {
        row.alert_id: row for row in operations.deliveries(tx, alert_ids) if row.channel == channel
    }


def name_of_this_node(runtime: Runtime) -> str:
    """Return a unique name for this service process, to identify it in leader election.

    The name contains the machine, the process id, the process's start time and a random part.
    """
    return f"{_machine()} {os.getpid()} {_started(os.getpid())} {runtime.new_id('node_')}"


def has_ended(name: str) -> bool:
    """Return True if the service process identified by `name` ran on this machine and has exited."""
    machine, pid, started, _ = name.split(" ")
    return machine == _machine() and _started(int(pid)) != started


def _machine() -> str:
    """Return an identifier for this machine's current boot and PID namespace."""
    try:
        return Path(_BOOT_ID).read_text(encoding="ascii").strip() + "/" + os.readlink("/proc/self/ns/pid")
    except OSError:
        return f"{platform.node() or '-'}/{psutil.boot_time():.0f}".replace(" ", "-")  # for example on macOS


def _started(pid: int) -> str:
    try:
        return f"{psutil.Process(pid).create_time():.2f}"
    except PROCESS_ERRORS:
        return "-"


def role_is_free(tx: Transaction, runtime: Runtime, holder: str) -> bool:
    """Return True if the process named by `holder` may send alerts.

    Only one process sends alerts at a time. The result is False while another live process has an unexpired
    lease on that role.
    """
    role: NodeRole | None = tx.one("node_role", role=ROLE)
    return role is None or role.holder == holder or role.expires_at <= tx.now or has_ended(role.holder)


def take_role(tx: Transaction, runtime: Runtime, holder: str) -> bool:
    """Make the process named by `holder` the one that sends alerts, or renew its lease.

    Return False if another process already has that role.
    """
    if not role_is_free(tx, runtime, holder):
        return False
    expires_at = tx.now + ALERT_ROLE_SECONDS * SECOND_US
    tx.write("take_node_role", role=ROLE, holder=holder, expires_at=expires_at)
    return True


def leave_role(tx: Transaction, runtime: Runtime, holder: str) -> None:
    """Give up the role of sending alerts, so that another node can take over."""
    if holds_role(tx, holder):
        tx.write("leave_node_role", role=ROLE, holder=holder)


def holds_role(tx: Transaction, holder: str) -> bool:
    """Return True if `holder` names the service process that is in charge of sending alerts."""
    role: NodeRole | None = tx.one("node_role", role=ROLE)
    return role is not None and role.holder == holder
