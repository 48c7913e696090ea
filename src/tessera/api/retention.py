"""`Tessera` methods for retention periods."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera import models


class RetentionMethods:
    """The methods of `Tessera` that control how long data is kept."""

    _call: Callable[..., Any]

    def set_retention(self, what: str, name: str, days: float | None) -> models.Term:
        """Set how long one type of data is kept. Requires admin permission.

        Older data is permanently removed from then on. To preview how much, call the `expired` method first.

        Args:
            what: The type of data. For a queue: "tasks", "outputs", "transcripts" or "events". For a feed:
                "items". For a record store: "records". For a bucket: "objects". Only superseded
                versions of records and objects are removed.
            name: The name of the queue, feed, record store or bucket. "*" means all of them that have no
                retention period of their own.
            days: The retention period, or None to keep the data forever.

        Returns:
            The retention period as stored.

        Raises:
            NotFound: The queue, feed, store or bucket does not exist.
            InvalidState: The queue belongs to a workspace (tenant), whose tasks are always kept.
        """
        return self._call("set_retention", what=what, name=name, days=days)

    def retention(self) -> models.Retention:
        """Get the retention settings. Requires admin permission.

        Returns:
            Two lists of retention periods: `transcript_terms` for transcripts and `terms` for all other data.
            Each period shows how many items it has removed. The response also has a signed Merkle root hash,
            which can prove a task's result after the task has been deleted.
        """
        return self._call("retention")

    def expired(self, what: str, name: str, days: float) -> models.Expired:
        """Preview what a retention period would remove now, without changing anything.

        Requires admin permission.

        Args:
            what: The type of data. For a queue: "tasks", "outputs", "transcripts" or "events". For a feed:
                "items". For a record store: "records". For a bucket: "objects". Only superseded
                versions of records and objects are removed.
            name: The name of the queue, feed, record store or bucket. "*" previews the default period, which
                applies wherever no specific period is set.
            days: The retention period to preview.

        Returns:
            The `number` of items that would be removed, and the timestamp of the oldest item.

        Raises:
            NotFound: The queue, feed, store or bucket does not exist.
            InvalidState: The queue belongs to a workspace (tenant), whose tasks are always kept.
        """
        return self._call("expired", what=what, name=name, days=days)

    def remove_expired(self) -> int:
        """Immediately remove all data that is past its retention period.

        Without this call, such data is removed gradually. Requires admin permission.

        Returns:
            The number of items removed.
        """
        removed = 0
        while True:
            response = self._call("remove_expired")
            removed += response.removed
            if not response.more:
                return removed

    def removed_task(self, task_id: str, size: int | None = None) -> models.RemovedTaskView:
        """Get the receipts of a task that was deleted when its retention period ended.

        The receipts of deleted tasks are kept in a Merkle tree with a signed root hash. Each receipt comes
        with a proof that it is in that tree.

        Args:
            task_id: The removed task's id.
            size: Build the proofs for the tree as it was when it held this many receipts. Defaults to the
                current tree.

        Returns:
            The receipts with their inclusion proofs, the signed root and the public key.

        Raises:
            NotFound: No task with this id was removed.
        """
        return self._call("removed_task", task_id=task_id, size=size)
