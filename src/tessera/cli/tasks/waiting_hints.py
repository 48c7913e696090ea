"""Report why a task has not started or ended.

A task that `needs` another is blocked if that one fails, and the store then asks whether to run it anyway. A
task can also have a recipient, the only agent that may claim it, and a sender, which may not. `ready` is the
API's name for queued, `leased` for running, and `dead` for failed.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.common import options
from tessera.cli.common.command_lines import command
from tessera.core import needs
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.names import LITE
from tessera.core.paging import all_pages
from tessera.core.task_addresses import agent_name, barred_agent, is_reserved, recipient_of, sender_of
from tessera.core.text.safe_text import shortened, visible

if TYPE_CHECKING:
    from tessera.cli.monitoring.agents import Agents
    from tessera.library import Tessera
    from tessera.models import Question, TaskView

_ERROR_CHARS: Final = 200
BLOCKAGE_SECONDS: Final = 2  # between checks of whether an awaited task is blocked
_SEARCHED_TASKS_MAX: Final = 200  # dependencies that are read to find a blocked one


def agents_of(store: Tessera) -> Agents:
    """Return the agents of the running command's store."""
    from tessera.cli.monitoring.agents import Agents

    return Agents(click.get_current_context().params["url"], lambda: store)


def hint_at_recipient(store: Tessera, queue: str, recipient: str) -> None:
    """Report it if the recipient of a new task cannot take it."""
    if absence := agents_of(store).listed.absence(queue, recipient):
        click.echo(f"The task will wait, because {visible(absence)}.", err=True)


def hint_at_failure(store: Tessera, needed: Iterable[str]) -> None:
    """Report it if a new task needs one that has already failed."""
    for task in (store.task(task_id, follow=True) for task_id in needed):
        if task.state in ("dead", "cancelled"):
            outcome = "has failed" if task.state == "dead" else "was cancelled"
            retry = command("retry", task.task_id)
            click.echo(
                f"The task will wait, because {task.task_id} {outcome}. To retry that: {retry}", err=True
            )


def hint_at_kind(store: Tessera, queue: str, kind: str) -> bool:
    """Report it, and return True, if a queue has workers but none of them claims a kind of task."""
    try:
        unknown_kinds = store.backlog(queue, by_handler=True).unknown_kinds
    except TesseraError:
        return False
    if not unknown_kinds or kind not in unknown_kinds:
        return False
    from tessera.monitoring.queue_advice import describe_unknown  # most enqueues do not need it

    click.echo(f"The task will wait, because {describe_unknown([kind])}.", err=True)
    return True


def hint_at_task(store: Tessera, task: TaskView) -> None:
    """Report what a queued or blocked task needs in order to start."""
    if question := blocking_question(store, task):
        reason = describe_blockage(question)
        # If the question is the task's own, it has been printed already. Add only the command.
        options.hint(reason.splitlines()[-1] if question.task_id == task.task_id else reason)
    elif task.state == "ready" and not (task.wait_reason or recipient_of(task.labels) or task.kind == LITE):
        with suppress(TesseraError):  # the caller may be allowed to read only this task
            if needs.count(task.labels) and not task.parks:
                hint_at_failure(
                    store,
                    [task_id for task_id in task.depends_on if needs.is_needed(task.labels or {}, [task_id])],
                )
            if not hint_at_kind(store, task.queue, task.kind):
                options.hint(f"If no worker is running, start one: {start_command(store, task.queue)}")


def blocking_question(store: Tessera, task: TaskView) -> Question | None:
    """Return the store's question about a failed dependency that holds up a task, directly or not."""
    todo = [task]
    seen: set[str] = set()
    with suppress(TesseraError):  # the caller may be allowed to read only this task
        while todo:
            task = todo.pop()
            if task.wait_reason == "input" and needs.count(task.labels):
                for question in store.questions(task.task_id, open=True).questions:
                    if question.purpose == "dependency" and question.asked_by is None:
                        return question
            elif task.wait_reason == "dependencies" and len(seen) < _SEARCHED_TASKS_MAX:
                todo += (store.task(task_id) for task_id in task.depends_on if task_id not in seen)
                seen.update(task.depends_on)
    return None


def describe_blockage(asked: Question) -> str:
    """Return why a wait has stopped, and the command that starts the blocked task."""
    run = command("answer", asked.task_id, needs.RUN)
    return visible(f"{asked.task_id} is blocked. {asked.question}") + f"\nTo start it anyway: {run}"


def hint_at_agents(store: Tessera, queue: str) -> None:
    """In a repository that was set up for agents, report it if none of them can take a new task."""
    from tessera.core.locations.repository_store import SET_UP, repository_of

    repository = repository_of(Path.cwd())
    if repository is None or not (repository.state / SET_UP).exists():
        return  # most commands import no more than this
    reason = agents_of(store).why_waiting(queue)
    if reason is not None and reason.needs_user and reason.is_certain:
        options.hint(f"The task will wait, because {visible(str(reason))}")


class WaitReporter:
    """Reports why a task waits, whenever the reason changes."""

    def __init__(self, store: Tessera) -> None:
        self._store = store
        self._last: str | None = None

    def report(self, task_id: str) -> None:
        """Print the reason if the task is queued and the reason is new."""
        reason = None if options.wants_json() else self._reason(task_id)
        if reason is not None and reason != self._last:
            options.hint(f"Waiting, because {visible(reason)}")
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
    from tessera.core.redaction import redact

    if task.state == "leased":
        return f"{agent_name(task.worker, task.task_id, task.queue)} is working on it"
    if task.state == "ready" and task.wait_reason:
        return f"it is suspended. For details: {command('tasks', 'waits', task.task_id)}"
    if task.wait_reason == "input":
        question = redact(task.park_reason or "", json_text(task.brief))
        return f"it asks: {question}\nAnswer it, for example: {command('answer', task.task_id, 'yes')}"
    if task.wait_reason:
        return f"its {task.wait_reason} have not ended"
    reason = "no worker has taken it yet"
    with suppress(TesseraError):  # the caller may be allowed to read only this task
        reason = _obstacle(store, task) or _why_unclaimed(store, task)
    if task.failures and task.last_error:
        error = redact(task.last_error, json_text(task.brief))
        return f"an attempt failed ({shortened(error, _ERROR_CHARS)}), and {reason}"
    return reason


def _obstacle(store: Tessera, task: TaskView) -> str | None:
    """Return what is known to keep a queued task from starting, or None."""
    from tessera.monitoring import queue_advice

    health = store.health()
    if any(queue.paused for queue in store.queues() if queue.name == task.queue):
        return f"its queue is paused. Run: {command('queues', 'resume', task.queue)}"
    if task.not_before is not None and task.not_before > health.time:
        return f"it is delayed until {task.not_before[:19].replace('T', ' ')} UTC"
    if not task.wait_reason and (addressee := _awaited_agent(store, task)):
        return addressee
    if task.kind in queue_advice.unknown_kinds(store, task.queue):
        return queue_advice.describe_unknown([task.kind])
    queue = health.queues.get(task.queue)
    if queue is None or queue.oldest_ready_age_seconds is None:
        return None
    reason = agents_of(store).why_waiting(task.queue, has_workers=bool(queue.leased))
    return None if reason is None else str(reason)


def _awaited_agent(store: Tessera, task: TaskView) -> str | None:
    """Return for whom a queued task waits, or None if its sender and recipient do not hold it up."""
    sender = barred_agent(task.labels, _current_sender(store, task))
    recipient = recipient_of(task.labels)
    if sender is None and recipient is None:
        return None
    if recipient is not None and is_reserved(recipient):  # the team's supervisor starts its worker
        return None
    agents = agents_of(store).listed
    absence = agents.absence(task.queue, recipient, sender)
    if recipient is None:
        return absence
    if absence:
        return f"it is for {recipient}: {absence}"
    takers = agents.takers(task.queue, recipient, sender)
    is_busy = {agent.state for agent in takers} == {"busy"}
    return f"it is for {recipient}, which {'is busy' if is_busy else 'has not claimed it yet'}"


def _current_sender(store: Tessera, task: TaskView) -> str | None:
    if sender_of(task.labels) is None:
        return None
    listed = (sent for page in all_pages(store.sent_tasks, limit=PAGE_MAX) for sent in page.tasks)
    return next((sent.sender for sent in listed if sent.task_id == task.task_id), None)


def _why_unclaimed(store: Tessera, task: TaskView) -> str:
    backlog = store.backlog(task.queue)
    if store.task(task.task_id).attempts > task.attempts:  # the backlog may count the task itself
        return "a worker has just taken it"
    if backlog.held_back:
        return f"a limit holds back tasks of its queue. See: {command('limits', 'show', task.queue)}"
    if backlog.leased:
        return "other tasks of its queue are running"
    if agents_of(store).listed.takers(task.queue):
        return "an agent is being woken for it"
    return f"no worker has taken it yet.\nIf none is running, start one: {start_command(store, task.queue)}"


def start_command(store: Tessera, queue: str) -> str:
    """Return the command that starts the right kind of worker for a queue."""
    from tessera.changes.lookups import coding_queues
    from tessera.monitoring.queue_advice import worker_arguments

    if coding_queues(store, queue):
        return "tessera up"
    return command(*worker_arguments(store, queue, "claude", "-p"))
