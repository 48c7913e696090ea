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

        Older data is permanently removed from then on. Call `expired` first to see how much that is.

        Args:
            what: The type of data: a queue's "tasks", "outputs" or "events", a feed's "items", or the
                superseded versions of a store's "records" or a bucket's "objects".
            name: The queue, feed, store or bucket. "*" applies to each one that has no retention period of
                its own.
            days: The retention period, or None to keep the data forever.

        Returns:
            The retention period as stored.

        Raises:
            NotFound: The queue, feed, store or bucket does not exist.
            InvalidState: The queue belongs to a workspace, whose tasks are always kept.
        """
        return self._call("set_retention", what=what, name=name, days=days)

    def retention(self) -> models.Retention:
        """Get the retention settings. Requires admin permission.

        Returns:
            Each retention period with the number of items it has removed, and the signed root hash of the
            receipts of removed tasks.
        """
        return self._call("retention")

    def expired(self, what: str, name: str, days: float) -> models.Expired:
        """Preview what a retention period would remove now, without changing anything.

        Requires admin permission.

        Args:
            what: The type of data: a queue's "tasks", "outputs" or "events", a feed's "items", or the
                superseded versions of a store's "records" or a bucket's "objects".
            name: The queue, feed, store or bucket. "*" applies to each one that has no retention period of
                its own.
            days: The retention period to preview.

        Returns:
            The `number` of items that would be removed, and the time of the oldest.

        Raises:
            NotFound: The queue, feed, store or bucket does not exist.
            InvalidState: The queue belongs to a workspace, whose tasks are always kept.
        """
        return self._call("expired", what=what, name=name, days=days)

    def remove_expired(self) -> int:
        """Remove all data past its retention period now, instead of gradually. Requires admin permission.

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
        """Get the receipts of a task that retention has removed, with a proof for each.

        Args:
            task_id: The removed task's id.
            size: Prove against the earlier signed root that covered this many receipts. Defaults to the
                current root.

        Returns:
            The receipts with their inclusion proofs, the signed root and the public key.

        Raises:
            NotFound: No task with this id was removed.
        """
        return self._call("removed_task", task_id=task_id, size=size)
