"""Decide which lease and retry settings apply to a task.

Normally they are its queue's. A task that a Python app has claimed gets the app's defaults for the settings
that no person has chosen, and its function's own number of attempts. Other workers' tasks in the same queue
are not affected.

Why: docs/decisions/applications.md#an-apps-defaults-belong-to-its-leases
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from tessera.core.limits import APP_HEARTBEAT_SECONDS
from tessera.core.names import CLEANUP_PREFIX
from tessera.queue.rows import HeldSuspect, QueueRow, TaskRow
from tessera.queue.state import queue_settings
from tessera.queue.state.lapses import read_lapse

# A killed worker's lease expires after 20 s, and its task is retried after another 10 s.
APP_HEARTBEATS: Final = {"heartbeat_seconds": APP_HEARTBEAT_SECONDS, "miss_limit": 4}
APP_TIMES: Final = {"lease_seconds": 3_600, "backoff_base_seconds": 5}
APP_CRASHES: Final = {"max_crashes": 4}


def of(queue: QueueRow, app_attempts: int | None) -> QueueRow:
    """Return `queue` with the settings that apply to a task with these `app_attempts`."""
    return queue if app_attempts is None else _for_app(queue, app_attempts)


def crashes_use_attempts(queue: QueueRow, task: TaskRow | HeldSuspect) -> bool:
    """Return True if crashes that are counted apart from failures still use up the task's attempts.

    That is so in an app whose user has chosen the number of attempts. A clean-up task is exempt, because it
    has to survive the crash that it cleans up after.
    """
    if task.app_attempts is None or task.task_id.startswith(CLEANUP_PREFIX):
        return False
    return task.app_attempts > 0 or (
        _is_chosen(queue, "max_attempts") and not _is_chosen(queue, "max_crashes")
    )


def attempts_lost(queue: QueueRow, task: TaskRow | HeldSuspect) -> int:
    """Return how many attempts the task has used up by crashing, besides its `failures`."""
    return read_lapse(task.lapse).uncounted if task.lapse and crashes_use_attempts(queue, task) else 0


def is_exhausted(queue: QueueRow, task: TaskRow) -> bool:
    """Return True if a ready task must not run again, because crashes and failures have used its attempts."""
    if not ((task.lapse or task.failures) and crashes_use_attempts(queue, task)):
        return False
    return task.failures + attempts_lost(queue, task) >= of(queue, task.app_attempts).max_attempts


def is_last_attempt(queue: QueueRow, task: TaskRow | HeldSuspect) -> bool:
    """Return True if one more failure would dead-letter the task."""
    return task.failures + attempts_lost(queue, task) + 1 >= of(queue, task.app_attempts).max_attempts


def is_last_chance(queue: QueueRow, task: TaskRow | HeldSuspect) -> bool:
    """Return True if one more crash would dead-letter the task."""
    max_crashes = of(queue, task.app_attempts).max_crashes
    if not max_crashes:
        return is_last_attempt(queue, task)
    if read_lapse(task.lapse).crashes + 1 >= max_crashes:
        return True
    return crashes_use_attempts(queue, task) and is_last_attempt(queue, task)


@lru_cache(maxsize=256)
def _for_app(queue: QueueRow, attempts: int) -> QueueRow:
    changes = {
        name: value for name, value in (APP_TIMES | APP_CRASHES).items() if not _is_chosen(queue, name)
    }
    if not any(_is_chosen(queue, name) for name in APP_HEARTBEATS):  # a person chooses their product
        changes |= APP_HEARTBEATS
    return replace(queue, **changes, max_attempts=attempts or queue.max_attempts)


def _is_chosen(queue: QueueRow, name: str) -> bool:
    return getattr(queue, name) != queue_settings.defaults()[name] or name in queue_settings.pinned(queue)
