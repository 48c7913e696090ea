"""Distinguish the tasks whose items have left a plan from the tasks of other plans."""

from __future__ import annotations

from pathlib import Path

from tessera.features.queue.models import TaskView
from tessera.swarm.plans import identity


def was_removed(task: TaskView, plan: Path, root: Path) -> bool:
    """Return True if a task that matches no item of `plan` came from there.

    `plan` is a file or a directory. `root` is the checkout that the agents work on.
    """
    source = identity.source_in(task.brief)
    if source is None or not source.file:  # from a pipe, or from a release that did not record the file
        return False
    file = Path(source.checkout or root, source.file).resolve()
    return file.is_relative_to(plan.resolve())
