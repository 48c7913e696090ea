"""Suggest the command that starts a queue's worker, and explain why running workers leave tasks unclaimed.

An app is a `tessera.App`: a Python program that runs its own tasks, so its worker is started differently.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from tessera.core.errors import TesseraError
from tessera.core.limits import APP_HEARTBEAT_SECONDS

if TYPE_CHECKING:
    from tessera.library import Tessera

APP_WORKER: Final = ("work", "MODULE:APP")


def worker_arguments(store: Tessera, queue: str, *program: str) -> tuple[str, ...]:
    """Return the `tessera` arguments that start a worker: its app if it has one, or else `program`."""
    return APP_WORKER if has_app(store, queue) else ("work", queue, "--", *program)


def has_app(store: Tessera, queue: str) -> bool:
    """Return True if a Python app seems to have set up a queue, or has to continue one of its tasks."""
    with suppress(TesseraError):  # the caller may be allowed to read only one task
        config = next((listed for listed in store.queues() if listed.name == queue), None)
        if config and config.heartbeat_seconds == APP_HEARTBEAT_SECONDS:
            return True
        backlog = store.backlog(queue, obstacles=True)
        return bool(backlog.python_tasks or backlog.python_kinds)
    return False


def unknown_kinds(store: Tessera, queue: str) -> dict[str, int]:
    """Count by kind the queued tasks that none of a queue's running workers has a handler for."""
    with suppress(TesseraError):
        return store.backlog(queue, by_handler=True).unknown_kinds or {}
    return {}


def describe_unknown(kinds: Iterable[str]) -> str:
    """Return a clause that names kinds which no worker claims."""
    return f"no running worker has a function or handler named {' or '.join(map(repr, kinds))}"
