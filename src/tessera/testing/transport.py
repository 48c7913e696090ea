"""The transport of a temporary store."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from tessera.app import LocalTransport
from tessera.library import Tessera

if TYPE_CHECKING:
    from tessera.testing.inbox import TemporaryInbox

_creating: Final = threading.Lock()


class TemporaryTransport(LocalTransport):
    """A transport to a SQLite file that also takes tasks from applications' transactions."""

    inbox: TemporaryInbox | None = None

    def app_inbox(self) -> TemporaryInbox:
        """Return the inbox, which is created on first use."""
        from tessera.testing.inbox import TemporaryInbox

        with _creating:
            self.inbox = self.inbox or TemporaryInbox(self.engine)
            return self.inbox

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation. If it names a pending task, the application regards that as committed."""
        if self.inbox and self.inbox.is_named_in(ask):
            self.inbox.deliver_pending()
        return super().call(verb, ask, body)

    def close(self) -> None:
        """Close the store, and drop its pending tasks."""
        if self.inbox:
            self.inbox.discard()
        super().close()


def deliver_pending(store: Tessera) -> None:
    """Enqueue the tasks that a temporary store has got with `connection=`, unless they were rolled back."""
    if isinstance(store.door, TemporaryTransport) and store.door.inbox:
        store.door.inbox.deliver_pending()
