"""The `tasks erase` command."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options
from tessera.cli.common.unknown_names import expand_task_id
from tessera.cli.data import erasing

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera

_LISTED: Final = 5


@click.command()
@click.argument("task_ids", metavar="[TASK]...", nargs=-1)
@options.label_filter
@erasing.flags
@options.prints
@options.takes_store
def erase(
    store: Tessera, emit: Any, task_ids: Sequence[str], labels: dict[str, str] | None, **flags: bool
) -> None:
    """Permanently erase finished tasks, by id or by label.

    Their children, retries, reruns and clean-up tasks are erased too. Only ids, receipts and costs remain.
    Nothing is erased if unfinished work needs one of the tasks. If the command is interrupted, run it again.

    With --yes, ids must be complete.

    \b
    Example:
      tessera tasks erase --label tenant=acme --dry-run
      tessera tasks erase t_0198c2
    """
    if bool(task_ids) == bool(labels):
        raise click.UsageError("Specify either task ids or --label.")
    if not flags["yes"]:
        task_ids = [expand_task_id(store, task_id) for task_id in task_ids]
    erasing.run(emit, partial(store.erase_tasks, task_ids or None, labels=labels or None), _describe, **flags)


def _describe(response: models.ErasedTasks) -> str:
    count = response.erased or response.total
    if count:
        lines = [f"{count:,} task{'' if count == 1 else 's'}:", *_listed(response.sample, count)]
    else:
        lines = ["nothing: no task matches, or all that did are already erased."]
    if response.schedules:
        lines.append("These schedules have the label and stay. Remove them, and then erase again:")
        lines += _listed(response.schedules, len(response.schedules))
    if response.related:
        lines.append("These parents and dependents stay, and may hold copies of inputs or results:")
        lines += _listed(response.related, response.related_total)
    return "\n".join(lines)


def _listed(names: Sequence[str], total: int) -> list[str]:
    lines = [f"  {name}" for name in names[:_LISTED]]
    if total > len(lines):
        lines.append(f"  and {total - len(lines):,} more")
    return lines
