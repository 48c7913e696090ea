"""`Tessera` methods that delete data: on request, or after a retention period.

A task's receipts (hashes of its results) outlive it. A purge rewrites a SQLite file, so that no deleted bytes
remain in it. Large deletions take several requests, each of which reports whether there is `more`.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec import structs
from msgspec.structs import replace

from tessera import models
from tessera.core.progress import ProgressCallback, ignore_progress


class ErasureMethods:
    """The methods of `Tessera` that erase tasks and stored data, and control how long they are kept."""

    _call: Callable[..., Any]

    def erase_tasks(
        self,
        task_ids: Sequence[str] | None = None,
        *,
        labels: Mapping[str, str] | None = None,
        dry_run: bool = False,
        purge: bool = True,
        progress: ProgressCallback = ignore_progress,
    ) -> models.ErasedTasks:
        """Permanently erase finished tasks, with their children, retries, reruns and clean-up tasks.

        Their ids, receipts and costs remain. If the call is interrupted, repeat it. Requires admin permission
        for all queues.

        Args:
            task_ids: The ids of up to 1,000 tasks.
            labels: Instead of ids, erase the tasks that have all of these labels.
            dry_run: Report what would be erased, and change nothing.
            purge: Finish by rewriting a SQLite store's file. In a series of erasures, only the last needs to.
            progress: Called with "tasks", the number erased so far and the total.

        Returns:
            The numbers of tasks found (`total`) and `erased`, and the `related` tasks and `schedules` that
            stay. `warning` is set if bytes may remain in a SQLite file.

        Raises:
            NotFound: No task has ever had one of the ids.
            InvalidState: A task is unfinished, or unfinished work needs it.
        """
        request = dict(task_ids=task_ids, labels=labels, dry_run=dry_run, purge=purge)
        first = response = self._call("erase_tasks", **request)
        erased = first.erased
        progress("tasks", erased, first.total)
        while response.more:
            response = self._call("erase_tasks", after=response.next, **request)
            erased += response.erased
            progress("tasks", erased, max(erased, first.total))
        return replace(
            first, erased=erased, more=False, next=None, purged=response.purged, warning=response.warning
        )

    def erase_records(
        self,
        store: str,
        key: str | None = None,
        *,
        prefix: str | None = None,
        all_keys: bool = False,
        dry_run: bool = False,
        purge: bool = True,
        progress: ProgressCallback = ignore_progress,
    ) -> models.ErasedKeys:
        """Permanently erase records, with all their versions and search index entries.

        Requires admin permission. If the call is interrupted, repeat it. Version numbers are never reused.

        Args:
            store: The record store's name.
            key: Erase the record with this key, if it exists.
            prefix: Erase every record whose key starts with this text.
            all_keys: Erase every record in the record store.
            dry_run: Report what would be erased, and change nothing.
            purge: Finish by rewriting a SQLite store's file. In a series of calls, only the last needs to.
            progress: Called after each request, as `progress(step, done, total)`.

        Returns:
            The number of records and versions.
            `warning` is set if a SQLite file could not be purged.

        Raises:
            InvalidRequest: Not exactly one of `key`, `prefix` and `all_keys` is given.
            InvalidState: A record is the dead end of a task that still exists.
        """
        fields = dict(store=store, key=key, prefix=prefix, all_keys=all_keys, purge=purge)
        return self._erase_keys("erase_records", fields, dry_run, progress)

    def erase_objects(
        self,
        bucket: str,
        key: str | None = None,
        *,
        prefix: str | None = None,
        all_keys: bool = False,
        dry_run: bool = False,
        purge: bool = True,
        progress: ProgressCallback = ignore_progress,
    ) -> models.ErasedKeys:
        """Permanently erase objects, with all their versions, content and search index entries.

        Requires admin permission. If the call is interrupted, repeat it. Version numbers are never reused.

        Args:
            bucket: The bucket's name.
            key: Erase the object with this key, if it exists.
            prefix: Erase every object whose key starts with this text.
            all_keys: Erase every object in the bucket.
            dry_run: Report what would be erased, and change nothing.
            purge: Finish by rewriting a SQLite store's file. In a series of calls, only the last needs to.
            progress: Called after each request, as `progress(step, done, total)`.

        Returns:
            The number of objects and versions. `shared` lists content that other objects or blobs keep.
            `warning` is set if a SQLite file could not be purged.

        Raises:
            InvalidRequest: Not exactly one of `key`, `prefix` and `all_keys` is given.
            NotFound: The bucket does not exist.
        """
        fields = dict(bucket=bucket, key=key, prefix=prefix, all_keys=all_keys, purge=purge)
        return self._erase_keys("erase_objects", fields, dry_run, progress)

    def erase_blob(
        self,
        sha256: str,
        *,
        dry_run: bool = False,
        purge: bool = True,
        progress: ProgressCallback = ignore_progress,
    ) -> models.ErasedBlob:
        """Permanently erase a blob. Requires admin permission.

        Args:
            sha256: The blob's hash.
            dry_run: Report what would be erased, and change nothing.
            purge: Finish by rewriting a SQLite store's file. In a series of calls, only the last needs to.
            progress: Called after each request, as `progress(step, done, total)`.

        Returns:
            Whether the blob existed, and the `objects` and `tasks` that keep the same content.
            `warning` is set if a SQLite file could not be purged.

        Raises:
            InvalidState: A step of an unfinished task needs the content.
        """
        return self._erase_one("erase_blob", progress, sha256=sha256, dry_run=dry_run, purge=purge)

    def remove_queue(
        self,
        name: str,
        *,
        dry_run: bool = False,
        purge: bool = True,
        progress: ProgressCallback = ignore_progress,
    ) -> models.RemovedQueue:
        """Permanently remove an empty queue, with its notes, settings and dead ends.

        Requires admin permission. The ids and receipts of its former tasks stay.

        Args:
            name: The queue's name, which a new queue can then use.
            dry_run: Report what would be erased, and change nothing.
            purge: Finish by rewriting a SQLite store's file. In a series of calls, only the last needs to.
            progress: Called after each request, as `progress(step, done, total)`.

        Returns:
            Whether the queue existed, and what it had. `warning` is set if a SQLite file could not be purged.

        Raises:
            InvalidState: The queue has tasks, schedules or an unfinished import, or belongs to a workspace.
        """
        return self._erase_one("remove_queue", progress, name=name, dry_run=dry_run, purge=purge)

    def purge(self) -> models.Erasure:
        """Remove what remains of deleted data from a SQLite store's file and log. Requires admin permission.

        Call this if an erasure returned a `warning`. Other writers wait while the file is rewritten.

        Returns:
            A response whose `purged` is False on PostgreSQL and D1, which manage their own files.

        Raises:
            Unavailable: A long read is using the log, or the disk has no room for the rewrite.
        """
        return self._erase_one("purge", ignore_progress)

    def _erase_keys(
        self, verb: str, fields: dict[str, Any], dry_run: bool, progress: ProgressCallback
    ) -> models.ErasedKeys:
        preview: models.ErasedKeys = self._call(verb, dry_run=True, **fields)
        if dry_run:
            return preview
        total = models.ErasedKeys(more=True)
        while total.more:
            total = total.plus(self._call(verb, after=total.next, **fields))
            progress("erasing", total.versions, max(preview.versions, total.versions))
        return total

    def _erase_one(self, verb: str, progress: ProgressCallback, **fields: Any) -> Any:
        first = last = self._call(verb, **fields)
        while last.more:
            progress("erasing", 0, 1)
            last = self._call(verb, **fields)
        progress("erasing", 1, 1)
        return structs.replace(first, more=False, purged=last.purged, warning=last.warning)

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
