"""Enqueue tasks in the application's own database transaction."""

from __future__ import annotations

from typing import Any

from tessera.app import NO_INBOX, LocalTransport
from tessera.core.documents.model_documents import encode_with_models
from tessera.core.errors import InvalidRequest
from tessera.library import Tessera
from tessera.storage.port import Insertion


class AppTransaction:
    """Collects validated tasks, and then inserts them on the application's connection.

    Validation blocks, so async callers run it in another thread. The connection must stay in theirs.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._insertions: list[Insertion] = []

    def add(self, store: Tessera, batch: list[dict[str, Any]]) -> list[str]:
        """Validate a batch of tasks, and return their ids."""
        if not isinstance(store.door, LocalTransport):
            raise InvalidRequest(NO_INBOX)
        task_ids, insertion = store.door.prepare_insertion(encode_with_models({"tasks": batch}))
        self._insertions.append(insertion)
        return task_ids

    def insert(self) -> None:
        """Insert the tasks on a synchronous connection."""
        for insertion in self._insertions:
            insertion.run(self._connection)

    async def insert_async(self) -> None:
        """Insert the tasks on an asynchronous connection."""
        for insertion in self._insertions:
            await insertion.run_async(self._connection)
