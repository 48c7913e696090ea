"""Report why a task has not started or ended."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.common import options
from tessera.cli.common.command_lines import command
from tessera.core.errors import TesseraError

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import TaskView

_ERROR_CHARS: Final = 200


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
        with suppress(TesseraError):  # the caller may be allowed to read only this task
            task = self._store.task(task_id)
            if task.state == "ready":
                return _obstacle(self._store, task)
        return None


def why_unfinished(store: Tessera, task: TaskView) -> str:
    """Return what an unfinished task is waiting for, to follow "because"."""
    from tessera.core.canonical_json import json_text
    from tessera.core.credentials.redaction import redact
    from tessera.core.text.safe_text import shortened

    if task.state == "leased":
        return f"{task.worker} is working on it"
    if task.state == "ready" and task.wait_reason:
        return f"it is suspended. For details: {command('tasks', 'waits', task.task_id)}"
    if task.wait_reason == "input":
        question = redact(task.park_reason or "", json_text(task.brief))
        return f"it asks: {question}\nAnswer it, for example: {command('answer', task.task_id, 'yes')}"
    if task.wait_reason:
        return f"its {task.wait_reason} have not ended"
    reason = "no worker has taken it yet"
    with suppress(TesseraError):  # the caller may be allowed to read only this task
        reason = _obstacle(store, task) or _why_unclaimed(store, task.queue)
    if task.failures and task.last_error:
        error = redact(task.last_error, json_text(task.brief))
        return f"an attempt failed ({shortened(error, _ERROR_CHARS)}), and {reason}"
    return reason


def _obstacle(store: Tessera, task: TaskView) -> str | None:
    """Return what is known to keep a queued task from starting, or None."""
    health = store.health()
    if any(queue.paused for queue in store.queues() if queue.name == task.queue):
        return f"its queue is paused. Run: {command('queues', 'resume', task.queue)}"
    if task.not_before is not None and task.not_before > health.time:
        return f"it is delayed until {task.not_before[:19].replace('T', ' ')} UTC"
    queue = health.queues.get(task.queue)
    if queue is None or queue.oldest_ready_age_seconds is None:
        return None
    from tessera.cli.monitoring.agents import Agents

    reason = Agents(_url()).why_waiting(task.queue, has_workers=bool(queue.leased))
    return None if reason is None else str(reason)


def _why_unclaimed(store: Tessera, queue: str) -> str:
    from tessera.cli.monitoring.agents import Agents
    from tessera.cli.tasks.swarm_queues import swarm_queues

    backlog = store.backlog(queue)
    if backlog.held_back:
        return f"a limit holds back tasks of its queue. See: {command('limits', 'show', queue)}"
    if backlog.leased:
        return "other tasks of its queue are running"
    if any(member.serves(queue) for member in Agents(_url()).members):
        return "an agent is being woken for it"
    start = "tessera up" if swarm_queues(store, queue) else command("work", queue, "--", "claude", "-p")
    return f"no worker has taken it yet.\nIf none is running, start one: {start}"


def _url() -> str:
    url: str = click.get_current_context().params["url"]
    return url
