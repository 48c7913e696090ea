"""Before a retry, show the steps that exception handlers ran after the failure."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from tessera.core.errors import Forbidden, InvalidRequest, ScopeDenied
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera.library import Tessera

_CHOICE: Final = (
    "--from-failure discards these steps, without undoing their effects. If one has reversed earlier work, "
    "as a refund does, use --from-scratch."
)


def announce(
    store: Tessera, task_ids: Sequence[str], *, downstream: bool, from_failure: bool, asks: bool
) -> None:
    """List the steps that a retry discards or replays. With `asks`, a terminal must confirm discarding."""
    from tessera.features.triage.handled_failures import summarize

    try:
        found = store.preview_requeue(task_ids, downstream=downstream, from_failure=from_failure)
    except (Forbidden, InvalidRequest, ScopeDenied):  # a dry run needs no admin key, and no recent service
        if from_failure:
            raise
        return
    for first, others, steps in summarize(found):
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


def _say(line: str) -> None:
    click.echo(visible(line), err=True)
