"""Measure a store's health.

`tessera doctor` and `/metrics` share these measurements, so that the two always agree. The service's
readiness probe uses `check_tables`.
"""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.limits import SECOND_US
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.maintenance.models import FileFigures, LateQueue, TimeFigures
from tessera.maintenance.rows import Late
from tessera.storage.port import Transaction
from tessera.storage.sqlite import probe


def file_figures(path: str) -> FileFigures:
    """Measure the write-ahead log and the free disk space, without opening the store."""
    return FileFigures(wal_bytes=probe.wal_bytes(path), disk_free_bytes=probe.free_bytes(path))


def time_figures(tx: Transaction, runtime: Runtime) -> TimeFigures:
    """Measure clock skew and delays in the store's background processing.

    The result has:

    - how far this machine's clock is behind the store's;
    - each queue's unprocessed expired leases and due tasks;
    - the time since the reaper, the job that processes them, last ran.
    """
    last_instant: int = tx.one("last_instant").value or 0
    reaped = tx.one("reaper_last_run")
    late: list[Late] = tx.all("late", now=tx.now)
    return TimeFigures(
        clock_behind_seconds=max(0, last_instant - runtime.now_us()) / SECOND_US,
        reaped_seconds_ago=None if reaped is None else (tx.now - reaped.value) / SECOND_US,
        late={
            row.queue: LateQueue(
                expired_leases=row.expired_leases,
                overdue_tasks=row.overdue_tasks,
                late_seconds=(tx.now - row.since) / SECOND_US,
            )
            for row in late
        },
    )


def check_tables(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> None:
    """Query the tables that workers need, and fail as their requests would. The queries match no row."""
    tx.all("key_hashed", key_sha256="")
    tx.all("queue_named", name="")
    tx.all("task_named", task_id="")
    tx.all("brief_of", serial=0)
    tx.all("results_of", serial=0)
    tx.all("steps_between", serial=0, after=0, last=0)
