"""Decide which of a team's tasks need a worker now. The others wait without one."""

from __future__ import annotations

from collections.abc import Container, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tessera.changes.calls import call_in
from tessera.changes.names import TEAM_QUEUE, TEAM_QUEUES
from tessera.core.limits import SECOND_US
from tessera.core.task_addresses import recipient_of
from tessera.core.times.timestamps import instant_us
from tessera.library import Tessera
from tessera.monitoring.triage.models import FoundTask
from tessera.repository import blockers
from tessera.repository.git.checkout import Checkout
from tessera.team.supervisor.lead_tasks import unblocked

# A blocked task is retried after a share of the time for which it has been blocked, within these bounds.
RETRY_SECONDS_MIN: Final = 30
RETRY_SECONDS_MAX: Final = 600
CHANGES_READ_MAX: Final = 10
_NANOSECONDS_PER_US: Final = 1_000


class _Demand(NamedTuple):
    """The recipients whose workers are needed."""

    busy: set[str | None]  # a worker stays for a while afterwards
    brief: set[str | None]  # only to retry a blocked task


def _read_demand(
    store: Tessera, tasks: Sequence[FoundTask], available: Container[str], checkout: Checkout, now_us: int
) -> _Demand:
    """Return the demand of the ready and leased `tasks`. Only the `available` recipients can start one."""
    paused = {queue.name for queue in store.queues() if queue.paused} if tasks else set()
    tasks = [
        task
        for task in tasks
        if task.state == "leased" or (recipient_of(task.labels) in available and task.queue not in paused)
    ]
    runnable = list(unblocked(store, tasks))
    demand = _Demand({recipient_of(task.labels) for task in runnable}, set())
    first = [task for task in runnable if task.queue == TEAM_QUEUE][:CHANGES_READ_MAX]
    # A change's lander starts while its agent works, so that the finished change need not wait for it.
    changes = (call_in(store.task(task.task_id).brief).change for task in first)
    demand.busy.update(change.lander for change in changes if change and change.lander in available)
    problems = {
        asked.task_id: asked for name in TEAM_QUEUES for asked in blockers.open_questions(store, name)
    }
    changed_us = _changed_us(checkout) if problems else 0
    for task in tasks:
        tried_us = instant_us(task.updated_at)
        asked = problems.get(task.task_id)
        if task.state == "leased" or (asked and now_us - tried_us >= _delay_us(asked.asked_at, now_us)):
            demand.brief.add(recipient_of(task.labels))
        if task.state == "ready" and asked and tried_us < changed_us <= now_us:
            demand.busy.add(recipient_of(task.labels))
    return demand


def _delay_us(blocked_at: str, now_us: int) -> float:
    seconds = blockers.BACKOFF_SHARE * (now_us - instant_us(blocked_at)) / SECOND_US
    return min(max(seconds, RETRY_SECONDS_MIN), RETRY_SECONDS_MAX) * SECOND_US


def _changed_us(checkout: Checkout) -> int:
    """Return when the user last ran a git command that writes, as its lock files change these directories."""
    common = checkout.common_dir
    directories: list[Path] = [checkout.root, common, common / "refs/heads", *common.glob("worktrees/*")]
    times = [0]
    for directory in directories:
        with suppress(OSError):
            times.append(directory.stat().st_mtime_ns // _NANOSECONDS_PER_US)
    return max(times)
