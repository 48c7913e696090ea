"""`Tessera` methods that erase records, objects, blobs and queues."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec import structs

from tessera import models
from tessera.core.progress import ProgressCallback, ignore_progress


class DataErasureMethods:
    """The methods of `Tessera` that erase stored data on request."""

    _call: Callable[..., Any]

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
