"""Explain what `tessera results` could not show, and name the command to run next."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.cli.common import options
from tessera.cli.common.command_lines import command
from tessera.cli.tasks.waiting_hints import start_command
from tessera.core.errors import TesseraError
from tessera.core.states import ENDED_STATES, state_word
from tessera.monitoring import queue_advice

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import TaskView


def _hint_at_unfinished_task(task: TaskView) -> None:
    """Explain why a task has no result yet, if it is unfinished."""
    if task.state not in ENDED_STATES:
        state = "waiting" if task.wait_reason else state_word(task.state)
        options.hint(f"No result yet: the task is {state}.")
        options.hint(f"Watch it: {command('logs', task.task_id, '--follow')}")


def _hint_at_unfinished_tasks(store: Tessera, queue: str | None, *, is_empty: bool) -> None:
    """Count the unfinished tasks of `queue`, or of all queues. Also explain an empty list of results."""
    with suppress(TesseraError):  # the results have been printed
        counts = [each.as_shown() for name, each in store.health().queues.items() if queue in (None, name)]
        queued = sum(each.ready for each in counts)
        running = sum(each.leased for each in counts)
        numbers = {"queued": queued, "running": running, "waiting": sum(each.waiting for each in counts)}
        unfinished = ", ".join(f"{number:,} {state}" for state, number in numbers.items() if number)
        if unfinished:
            options.hint(f"No results yet: {unfinished}." if is_empty else f"\nNot finished: {unfinished}.")
            if queue and queued and not running and _needs_worker(store, queue, queued):
                if unknown := queue_advice.unknown_kinds(store, queue):
                    options.hint(f"Some will wait, because {queue_advice.describe_unknown(unknown)}.")
                else:
                    options.hint(f"If no worker is running, start one: {start_command(store, queue)}")
            else:
                options.hint(f"See what is happening: {command('status')}")
        elif is_empty:
            enqueue = command("enqueue", queue or "jobs", "Say hello")
            options.hint(f"No tasks, so no results. Add one: {enqueue}")


def _needs_worker(store: Tessera, queue: str, queued: int) -> bool:
    addressed = 0
    with suppress(TesseraError):  # it is only a hint
        addressed = sum((store.backlog(queue, by_recipient=True).recipients or {}).values())
    return addressed < queued and not _is_paused(store, queue)


def _is_paused(store: Tessera, queue: str) -> bool:
    return any(each.name == queue and each.paused for each in store.queues())


def _spreadsheet_command(target: str) -> str:
    """Return the current command, changed to write an .xlsx file in place of `target`."""
    given = click.get_current_context().params
    words = ["results"]
    if given["name"]:
        words.append(given["name"])
    for state in given["states"]:
        words += ["--state", state_word(state)]
    if given["kind"]:
        words += ["--kind", given["kind"]]
    return command(*words, "-o", str(Path(target).with_suffix(".xlsx")))
