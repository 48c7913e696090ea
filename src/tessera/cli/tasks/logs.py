"""`tessera logs`: a task's history and transcript.

The transcript is what the task's agent or worker did: its prompts, commands and output. The decorators from
`options` pass each command the open `store` and `emit`, which prints a result as text or JSON.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import count
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.cli.tasks.next_steps import hint_at_children, hint_at_redo
from tessera.cli.tasks.waiting_hints import WaitReporter

if TYPE_CHECKING:
    from tessera.library import Tessera

POLL_SECONDS: Final = 1.0
POLLS_PER_REASON: Final = 5  # finding out why a task waits takes three more requests


@click.command()
@options.task
@click.option(
    "--follow",
    "-f",
    is_flag=True,
    help="Print new entries until the work ends. With --json, print only the task's own history, one entry"
    " per line, until the task ends.",
)
@click.option(
    "--all",
    "is_complete",
    is_flag=True,
    help="With --follow --json, also follow the transcript, and the rounds of a coding task.",
)
@click.option("--no-transcript", is_flag=True, help="Leave out prompts, messages, commands and output.")
@options.prints
@options.takes_store
def logs(
    store: Tessera, emit: Any, task_id: str, follow: bool, is_complete: bool, no_transcript: bool
) -> None:
    """Show a task's attempts, errors and result.

    The output also includes workers, transcripts, steps, notes, questions and the latest progress, oldest
    first. A retry with `tessera retry` replaces a task with a new one, so the history covers the original
    task and all its replacements. For a coding agent's task, it also covers the attempts to merge the branch
    and any changes that the agent was asked to make.

    The command also reports why a queued task does not start.

    Claims, retries and expired leases come from the event log. They are missing if retention has removed the
    events, or if you use an API key without the admin scope.

    `tessera tasks logs` is an alias of `tessera logs`.

    \b
    Example:
      tessera logs t_0198c2
      tessera tasks logs t_0198c2 --follow
    """
    from tessera.cli.common import text_layout
    from tessera.cli.monitoring.job_rows import show_parts
    from tessera.cli.tasks.timeline import Printer, TimelineReader

    # Read only the task's own history, without its transcript and rounds.
    is_alone = follow and options.wants_json() and not is_complete
    reader = TimelineReader(store, task_id, with_transcript=not no_transcript, is_alone=is_alone)
    timeline = reader.read()
    if follow:
        printer = None if options.wants_json() else Printer(timeline.queue)
        waits = WaitReporter(store)
        with suppress(KeyboardInterrupt):
            for polls in count():
                if printer is None:
                    for entry in timeline.in_order():
                        emit(entry)
                elif texts := list(printer.texts(timeline.in_order(), is_live=True)):
                    text_layout.write(text_layout.Group(*texts))
                if reader.running is None:
                    break
                if polls % POLLS_PER_REASON == 0:
                    waits.report(reader.running)
                store.task(reader.running, wait_seconds=POLL_SECONDS)
                timeline = reader.read()
    else:
        emit(timeline)
        if timeline.state == "ready":
            WaitReporter(store).report(timeline.task_id)
    if timeline.incomplete:
        options.hint(f"Some entries are missing: {timeline.incomplete}.")
    show_parts(store, task_id)
    hint_at_children(store, task_id)
    if reader.dead is not None:
        options.hint(f"Retry: tessera retry {reader.dead}")
        hint_at_redo(store, [reader.dead])
