"""Before a retry, show the steps that followed the failure, or that will lead to it again."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.common.command_lines import command
from tessera.core.errors import Forbidden, InvalidRequest, ScopeDenied, TesseraError
from tessera.core.names import SUSPECT_PREFIX
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera.library import Tessera

TASKS_CHECKED_MAX: Final = 5  # each costs a few requests
_CHOICE: Final = (
    "--from-failure discards these steps, without undoing their effects. If one has reversed earlier work, "
    "as a refund does, use --from-scratch."
)


def announce_handled_failures(
    store: Tessera, task_ids: Sequence[str], *, downstream: bool, from_failure: bool, asks: bool
) -> None:
    """List the steps that a retry discards or replays. With `asks`, a terminal must confirm discarding."""
    from tessera.monitoring.triage.bulk_requeue import summarize_handled

    for task_id in task_ids[:TASKS_CHECKED_MAX]:
        with suppress(TesseraError):  # the retry reports it
            _warn_of_replay(store, task_id)
    try:
        found = store.preview_requeue(task_ids, downstream=downstream, from_failure=from_failure)
    except (Forbidden, InvalidRequest, ScopeDenied):  # a dry run needs no admin key, and no recent service
        if from_failure:
            raise
        return
    for first, others, steps in summarize_handled(found):
        more = f" and {others:,} more" if others else ""
        _say(f"{first.task_id}  {first.title}{more}")
        if not from_failure:
            _say(f"  {first.warning}")
        _say(f"  Steps after the failure: {steps}")
    if not found:
        return
    _say(_CHOICE)
    if from_failure and asks and sys.stdin.isatty():
        click.confirm("Continue from the failure?", abort=True, err=True)


def _warn_of_replay(store: Tessera, task_id: str) -> None:
    """Warn if the task has failed on recorded results, which the retry would get again."""
    if step := _blamed_step(store, task_id):
        _say(f"{task_id} failed outside its steps, and a retry only replays their recorded results.")
        _say("  If one of those is the cause, such as a model's invalid answer, it will fail again.")
        _say(f"  To get a new result: {command('retry', task_id, '--from-step', step)}")


def _blamed_step(store: Tessera, task_id: str) -> str | None:
    """Return the step that a failed task's last attempt has named as the likely cause."""
    rows = store.steps(task_id, limit=1, from_last=SUSPECT_PREFIX).steps
    if not rows or not rows[0].key.startswith(SUSPECT_PREFIX) or rows[0].inherited:
        return None
    task = store.task(task_id)
    return str(rows[0].output) if task.state == "dead" and task.attempts == rows[0].attempt else None


def _say(line: str) -> None:
    click.echo(visible(line), err=True)
