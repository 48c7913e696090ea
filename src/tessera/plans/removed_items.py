"""Distinguish the tasks whose items have left a plan from the tasks of other plans."""

from __future__ import annotations

from pathlib import Path

from tessera.plans import identity, reading
from tessera.queue.models import TaskView


def was_removed(task: TaskView, plan: Path, root: Path) -> bool:
    """Return True if a task that matches no item of `plan` came from there.

    `plan` is a file or a directory. `root` is the checkout that the agents work on.
    """
    file = file_of(task, root)
    return file is not None and reading.includes(plan.resolve(), file.resolve())


def file_of(task: TaskView, root: Path) -> Path | None:
    """Return the plan file from which a task came, unless it was a pipe, or the release did not record it."""
    source = identity.source_in(task.brief)
    return Path(source.checkout or root, source.file) if source and source.file else None
