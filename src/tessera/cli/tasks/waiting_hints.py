"""Report why a queued task does not start."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


def hint_at_agents(queue: str) -> None:
    """In a repository that was set up for agents, report it if none of them can take a new task."""
    from tessera.core.locations.repository_store import SET_UP, repository_of

    repository = repository_of(Path.cwd())
    if repository is None or not (repository.state / SET_UP).exists():
        return  # most commands import no more than this
    from tessera.cli.monitoring.agents import Agents

    reason = Agents(_url()).why_waiting(queue)
    if reason is not None and reason.needs_user and reason.is_certain:
        options.hint(f"The task will wait, because {reason}")


class WaitReporter:
    """Reports why a task waits, whenever the reason changes."""

    def __init__(self, store: Tessera) -> None:
        self._store = store
        self._last: str | None = None

    def report(self, task_id: str) -> None:
        """Print the reason if the task is queued and the reason is new."""
        reason = None if options.wants_json() else self._reason(task_id)
        if reason is not None and reason != self._last:
            options.hint(f"Waiting, because {reason}")
        self._last = reason

    def _reason(self, task_id: str) -> str | None:
        from tessera.core.errors import TesseraError

        try:
            task = self._store.task(task_id)
            if task.state != "ready":
                return None
            health = self._store.health()
            if any(queue.paused for queue in self._store.queues() if queue.name == task.queue):
                return f"its queue is paused. Run: tessera queues resume {task.queue}"
        except TesseraError:  # the caller may be allowed to read only this task
            return None
        if task.not_before is not None and task.not_before > health.time:
            return f"it is delayed until {task.not_before[:19].replace('T', ' ')} UTC"
        queue = health.queues.get(task.queue)
        if queue is None or queue.oldest_ready_age_seconds is None:
            return None
        from tessera.cli.monitoring.agents import Agents

        reason = Agents(_url()).why_waiting(task.queue, has_workers=bool(queue.leased))
        return None if reason is None else str(reason)


def _url() -> str:
    url: str = click.get_current_context().params["url"]
    return url
