"""The labels of the running task, which the tasks that it enqueues inherit.

A worker sets them around each handler, and passes them to a command in an environment variable.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, Final

from tessera.core import task_addresses
from tessera.core.text import label_text

VARIABLE: Final = "TESSERA_LABELS"
of_handler: Final[ContextVar[Mapping[str, str] | None]] = ContextVar("tessera_running_labels", default=None)


def current() -> Mapping[str, str]:
    """Return the labels that the user gave the running task. Outside a task, there are none."""
    labels = of_handler.get()
    if labels is None:
        labels = label_text.decode(os.environ.get(VARIABLE))
    return labels and task_addresses.shown_labels(labels)


def text_of(labels: Mapping[str, str]) -> str:
    """Return the value of `VARIABLE` for the command of a task with these labels."""
    return label_text.encode(task_addresses.shown_labels(labels)) or ""


def merged(inherited: Mapping[str, str], own: Any) -> Any:
    """Return a new task's labels. Its `own` take precedence, and an empty dict turns inheritance off."""
    if own is None:
        return dict(inherited)
    return {**inherited, **own} if own and isinstance(own, Mapping) else own


def added_to(task: Any, inherited: Mapping[str, str]) -> Any:
    """Return a task's fields with the inherited labels. Anything invalid is left for the store to reject."""
    if not inherited or not isinstance(task, Mapping):
        return task
    return {**task, "labels": merged(inherited, task.get("labels"))}
