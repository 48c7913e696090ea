"""In-process notifications that wake long polls and event streams after a database commit."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tessera.core.names import ENDING_EVENTS
from tessera.core.system.asyncio_waits import wait_until_set
from tessera.storage.port import CommitSummary

LOG: Final = "log"  # the channel for new events in the store's event log
FEEDS: Final = "feeds"  # the channel for new items in any feed
# Waiters poll this often even without a notification, because another process may have written.
_POLL_SECONDS: Final = 1.0


def task_channel(task_id: str) -> str:
    """Return the name of the channel that is notified when a task may have finished."""
    return f"task {task_id}"


class Notifier:
    """Wakes long-polling requests when the data that they are waiting for changes.

    Each request listens on a named channel. There are channels for new events, for new feed items, and for
    the completion of each task.
    """

    def __init__(self) -> None:
        self._waiting: dict[str, set[asyncio.Event]] = {}

    @contextmanager
    def listening(self, name: str) -> Iterator[asyncio.Event]:
        """Yield an event that is set whenever a notification is sent for `name`.

        To avoid missing a change, start listening before reading the store.
        """
        changed = asyncio.Event()
        self._waiting.setdefault(name, set()).add(changed)
        try:
            yield changed
        finally:
            listeners = self._waiting[name]
            listeners.discard(changed)
            if not listeners:
                del self._waiting[name]

    def on_commit(self, commit: CommitSummary) -> None:
        """After a commit, wake the requests that wait for new events, feed items or finished tasks."""
        if not self._waiting:
            return
        if commit.foreign:  # another process has written, so anything may have changed
            self.notify_all()
            return
        if commit.events:
            self._notify(LOG)
        if self._waiting.keys() == {LOG}:  # the usual case, in which the events need no inspection
            return
        for type_, task_id in commit.events:
            if type_ in ENDING_EVENTS and task_id is not None:
                self._notify(task_channel(task_id))
            elif type_ == "feed_published":
                self._notify(FEEDS)

    def notify_all(self) -> None:
        """Notify every channel."""
        for name in self._waiting:
            self._notify(name)

    def _notify(self, name: str) -> None:
        for changed in self._waiting.get(name, ()):
            changed.set()


async def until_changed(changed: asyncio.Event, seconds: float) -> None:
    """Wait until `changed` is set. Give up after `seconds` or the polling interval, whichever is shorter."""
    if await wait_until_set(changed, max(0, min(seconds, _POLL_SECONDS))):
        changed.clear()
