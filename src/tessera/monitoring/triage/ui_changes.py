"""The progress of bulk changes that were started in the web UI, stored so that every process can show it.

A bulk change retries, cancels, dismisses or edits many tasks, and can be undone.
"""

from __future__ import annotations

from typing import Final

import msgspec

from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.runtime import Runtime
from tessera.monitoring.triage.rows import UiChangeRow
from tessera.storage.port import Transaction

KEPT_SECONDS: Final = DAY_SECONDS
SILENT_SECONDS_MAX: Final = 60  # a running change that is not saved for this long has lost its process
_LISTED_CHANGES_MAX: Final = 100


class Progress(msgspec.Struct):
    """The progress of a bulk change."""

    progress_id: str
    verb: str  # requeue, cancel, dismiss, edit or undo
    key_id: str | None
    started_us: int
    change_id: str | None = None
    done: int = 0
    passed_over: int = 0
    why: str | None = None  # why a task was skipped, from the latest batch with skips
    warnings: list[str] = []
    running: bool = True
    problem: str | None = None
    undone: bool = False

    @property
    def undoable(self) -> bool:
        """True if this bulk change has finished, affected some tasks and can still be undone."""
        return not self.running and not self.undone and self.verb != "undo" and self.done > 0


class _Cutoff(msgspec.Struct, frozen=True):
    until: int


class _Undone(msgspec.Struct, frozen=True):
    change_id: str


def save_ui_change(tx: Transaction, runtime: Runtime, progress: Progress) -> None:
    """Store a change's progress, and delete that of old changes."""
    _delete_saved(tx, tx.now - KEPT_SECONDS * SECOND_US)
    tx.write(
        "save_ui_change",
        progress_id=progress.progress_id,
        key_id=progress.key_id,
        change_id=progress.change_id,
        progress_json=msgspec.json.encode(progress).decode(),
        now=tx.now,
    )


def mark_undone(tx: Transaction, runtime: Runtime, change_id: str) -> None:
    """Record that a change was undone, so that it is not offered again."""
    tx.save_any("mark_ui_change_undone", [_Undone(change_id)])


def latest_ui_changes(tx: Transaction, runtime: Runtime, key_id: str) -> list[Progress]:
    """Return the progress of an API key's latest changes, newest first."""
    rows: list[UiChangeRow] = tx.all("ui_changes_of_key", key_id=key_id, limit=_LISTED_CHANGES_MAX)
    return [_progress_of(row, tx.now) for row in rows]


def delete_all(tx: Transaction) -> None:
    """Delete the progress of every change, because its messages may quote a task that is being erased."""
    _delete_saved(tx, tx.now)


def _delete_saved(tx: Transaction, until: int) -> None:
    tx.save_any("delete_ui_changes", [_Cutoff(until)])


def _progress_of(row: UiChangeRow, now: int) -> Progress:
    progress = msgspec.json.decode(row.progress_json, type=Progress)
    progress.undone = bool(row.is_undone)
    if progress.running and now - row.saved_at > SILENT_SECONDS_MAX * SECOND_US:
        progress.running = False
        progress.problem = "the service stopped during the change; repeat it for the remaining tasks"
    return progress
