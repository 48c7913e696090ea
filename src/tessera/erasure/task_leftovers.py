"""Erase the rows that hold a task's text, but are not deleted with the task's own rows."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from types import SimpleNamespace

from msgspec import DecodeError, Struct, json

from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_MAX, REMOVED_TASKS_PAGE
from tessera.core.runtime import Runtime
from tessera.erasure.models import EraseTasks
from tessera.monitoring.alerts import removed_tasks as alerts
from tessera.monitoring.triage import ui_changes
from tessera.queue.inbox.rows import InboxRow
from tessera.queue.limits import recipients, resources
from tessera.queue.limits.rows import LimitStateRow
from tessera.queue.limits.rules import MINUTE_US, recent_starts
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


class _Labelled(Struct):
    labels: dict[str, str] | None = None


class _ResourceRows:
    """The groups and usage counters that name some tasks' resources, such as `customer:ada`.

    Idle ones can be deleted, because the next task that needs them creates them again.
    """

    def __init__(self, tx: Transaction, tasks: Collection[TaskRow]) -> None:
        self._groups = list({(row.lane, row.priority, row.uses): row for row in tasks if row.uses}.values())
        names: defaultdict[int, set[str]] = defaultdict(set)
        for row in self._groups:
            names[row.queue].update(name for _, name in resources.marked(str(row.uses)))
        self._usages: list[LimitStateRow] = []
        for queue in sorted(names):
            rows = tx.all("resource_states", queue=queue, resources=json_text(sorted(names[queue])))
            self._usages += [row for row in rows if _is_idle(row, tx.now)]

    def remove_idle(self, tx: Transaction) -> None:
        """Delete the rows that no other task is using."""
        if self._groups:
            tx.save_any("remove_idle_group", self._groups)
        if self._usages:
            tx.save_any("remove_idle_usage", self._usages)


def _is_idle(row: LimitStateRow, now: int) -> bool:
    is_paused = (row.paused_until or 0) > now
    is_locked = row.alone and not row.resource.startswith(recipients.RESOURCE_PREFIX)
    return not (row.leased or is_locked or row.inside or is_paused or recent_starts(row.started, now))


def _undeliverable(tx: Transaction, request: EraseTasks) -> list[InboxRow]:
    """Return the selected tasks that stay in the inbox because they could not enter a queue."""
    rows: list[InboxRow] = tx.all("undeliverable_tasks")
    return [
        row for row in rows if row.task_id in (request.task_ids or ()) or _has_labels(row.payload, request)
    ]


def _labelled_schedules(tx: Transaction, request: EraseTasks) -> list[str]:
    """Return the names of the schedules whose tasks have the requested labels."""
    names: list[str] = []
    after = ""
    while request.labels and (rows := tx.all("schedules_page", after=after, queues=None, limit=PAGE_MAX)):
        names += [row.name for row in rows if _has_labels(row.task, request)]
        after = rows[-1].name
    return names


def _has_labels(task_json: str, request: EraseTasks) -> bool:
    if request.labels:
        with suppress(DecodeError):
            labels = json.decode(task_json, type=_Labelled).labels or {}
            return request.labels.items() <= labels.items()
    return False


def _erase_unlinked(tx: Transaction, runtime: Runtime, request: EraseTasks) -> bool:
    """Erase a page of the rows that no index links to a task. Return True if there may be more.

    These include the alerts of the tasks that version 0.5 removed.
    """
    stuck = _undeliverable(tx, request)[:REMOVED_TASKS_PAGE]
    quoting = tx.all("alerts_of_removed_tasks", removed=alerts.REMOVED_TEXT, limit=REMOVED_TASKS_PAGE)
    runtime.reach("erase_tasks.read")

    if stuck:
        tx.save_all("remove_inbox_row", stuck)
    alerts.remove_quotes(tx, quoting)
    ui_changes.delete_all(tx)
    for statement in ("remove_permits_of_removed", "remove_places_of_removed", "remove_sent_of_removed"):
        tx.save_any(statement, [SimpleNamespace(since=tx.now - MINUTE_US)])
    runtime.reach("erase_tasks.written")
    return bool(stuck or quoting)
