"""The next step for words that match no task, but something else in the store."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tessera.cli.common.command_lines import command
from tessera.core.errors import TesseraError

if TYPE_CHECKING:
    from tessera.library import Tessera


def for_unknown_task(store: Tessera, params: Mapping[str, Any]) -> str:
    """Return the next step after a command was given a task that does not exist."""
    for name in filter(None, (params.get("task_id"), *params.get("task_ids", ())[:1])):
        with suppress(TesseraError):
            store.backlog(name)
            return f"{name} is a queue. To list its tasks:\n  {command('tasks', 'list', '--queue', name)}"
    return "find its id with `tessera tasks find WORD`"


def for_empty_search(store: Tessera, query: str) -> str | None:
    """Return a hint if a search matches no task's text, but a task's id."""
    with suppress(TesseraError):
        if store.find_tasks(id_prefix=query, limit=1).tasks:
            return f"Task ids are not searched. To show a task by its id: {command('logs', query)}"
    return None
