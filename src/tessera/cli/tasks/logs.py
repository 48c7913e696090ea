"""`tessera logs`: a task's history."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.core.states import ENDED_STATES

if TYPE_CHECKING:
    from tessera.library import Tessera

POLL_SECONDS: Final = 1.0


@click.command()
@options.task
@click.option(
    "--follow", "-f", is_flag=True, help="Print new entries until the task ends. With --json, one per line."
)
@options.prints
@options.takes_store
def logs(store: Tessera, emit: Any, task_id: str, follow: bool) -> None:
    """Show a task's attempts, errors and result.

    Also shows workers, notes, questions and the latest progress, oldest first. A requeue replaces a task with
    a new one, so the history covers the original task and all its replacements.

    Claims, retries and expired leases come from the event log. They are missing if retention has removed the
    events, or if you use an API key without the admin scope.

    \b
    Example:
      tessera logs t_0198c2
      tessera tasks logs t_0198c2 --follow
    """
    from tessera.cli.tasks.history import HistoryReader

    reader = HistoryReader(store, task_id)
    history = reader.read()
    if follow:
        with suppress(KeyboardInterrupt):
            while True:
                for entry in history.entries:
                    emit(entry)
                if history.state in ENDED_STATES:
                    break
                store.task(history.task_id, wait_seconds=POLL_SECONDS)
                history = reader.read()
    else:
        emit(history)
    if history.incomplete:
        options.hint(f"Some entries are missing: {history.incomplete}.")
    if history.state == "dead":
        options.hint(f"Retry: tessera retry {history.task_id}")
