"""Create an app's queues, and give them the settings that its code declares.

Settings that the code does not declare are left as they are. If the API key does not allow a change, the user
is shown the command that an administrator must run. `deployment.py` does the same for limits and schedules.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from msgspec import Struct, to_builtins

from tessera import models
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.durable.deploying.targets import command
from tessera.library import Tessera
from tessera.queue.state import lease_terms, queue_settings

# An app's tasks get these in any queue. In a queue that the app creates, they are also what people see.
NEW_QUEUE: Final = lease_terms.APP_HEARTBEATS | lease_terms.APP_TIMES


class AdminCommands(Struct):
    """The commands for the changes that the API key does not allow.

    Attributes:
        missing: Those without which the app cannot run as declared.
        outdated: Those that would correct existing settings.
    """

    missing: list[str] = []
    outdated: list[str] = []

    def add(self, command: str, *, exists: bool) -> None:
        """Note the command that creates something, or that changes it if it `exists`."""
        commands = self.outdated if exists else self.missing
        if command not in commands:
            commands.append(command)

    def advice(self, problem: str) -> str:
        """Return a message that lists the commands."""
        lines = "\n  ".join(self.missing + self.outdated)
        return f"{problem}. With an admin key, call app.setup() or run:\n  {lines}"


class StoreSetup:
    """Creates and updates the queues of one app."""

    def __init__(self, store: Tessera, settings: Mapping[str, Any]) -> None:
        """`settings` are the queue settings for all of the app's queues."""
        self._store = store
        self._settings = settings
        self._queues = {queue.name: queue for queue in store.queues()}

    def create_queue(self, name: str) -> None:
        """Create a queue if it does not exist.

        If the queue is missing and the API key may not create it, raise `NotFound`. The message shows the
        command with which an admin can create the queue.
        """
        if name not in self._queues and (needed := self._define_queue(name)):
            raise NotFound(AdminCommands([needed]).advice(f"queue {name} does not exist"))

    def define_queues(self, queues: Collection[str], served: Collection[str]) -> AdminCommands:
        """Create or update queues. Return what an admin must do for those that this process will serve."""
        commands = AdminCommands()
        for name in dict.fromkeys([*served, *queues]):
            needed = self._define_queue(name)
            if needed and name in served:
                commands.add(needed, exists=name in self._queues)
        return commands

    def _define_queue(self, name: str) -> str | None:
        """Apply the app's settings to a queue. Without permission, return the command for an admin."""
        current = self._queues.get(name)
        changes: Any = _changes(current, self._settings) if current else NEW_QUEUE | dict(self._settings)
        if not changes:
            return None
        try:
            self._queues[name] = self._store.define_queue(name, **changes)
        except (Forbidden, ScopeDenied):
            return command("queues define", name, **changes)
        return None


def new_queue(name: str, settings: Mapping[str, Any]) -> models.DefineQueue:
    """Return the definition of a missing queue, for an app with these queue settings."""
    fields: dict[str, Any] = {**NEW_QUEUE, **settings}
    return models.DefineQueue(name=name, **fields)


def _changes(queue: models.QueueConfig, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that a queue lacks, or has only because no one has chosen another value."""
    stored = {**queue_settings.defaults(), **to_builtins(queue)}
    unpinned = set(queue_settings.pinned_after(stored, settings)) - set(queue.pinned or ())
    return {name: value for name, value in settings.items() if stored[name] != value or name in unpinned}
