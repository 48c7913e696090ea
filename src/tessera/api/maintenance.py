"""`Tessera` methods for maintaining a whole store, and for copying its data to another.

Both `…Methods` classes are mixins of `Tessera`. What needs direct access to the file or database goes through
a `Keeper`, which only a local transport provides. A topic is the ordered log that decides auditable ("lite")
claims.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from os import PathLike, fsdecode
from typing import Any, Protocol

from tessera import models
from tessera.core.errors import InvalidRequest
from tessera.core.progress import ProgressCallback, ignore_progress


class Keeper(Protocol):
    """The maintenance operations that need direct access to the store's file or database."""

    def verify(self, on_progress: ProgressCallback, roots: Sequence[str] = ()) -> models.Verified:
        """Check the store's integrity by recomputing its receipts, hashes and counts."""

    def repair_budgets(self) -> list[str]:
        """Correct the budgets whose totals differ from their recorded costs, and return their ids."""

    def backup(
        self, file: str, *, force: bool, unsound: bool, on_progress: ProgressCallback
    ) -> models.BackedUp:
        """Write a verified copy of the store."""

    def make_topic(self) -> models.MadeTopic:
        """Create a log (a "topic") on the Hedera public ledger, to which agents can post task claims."""

    def verify_topics(
        self, topic_id: str | None, mirror: str | None, on_progress: ProgressCallback
    ) -> models.TopicsVerified:
        """Replay the log of task claims, and check that the store assigned each task as the log dictates."""

    def new_epoch(self) -> models.Epoch:
        """Invalidate all outstanding leases and fencing tokens."""


class MaintenanceMethods:
    """The methods of `Tessera` for verification, backup, export and import."""

    _transport: Any

    def verify(
        self, *, tell: ProgressCallback = ignore_progress, roots: Iterable[str] = ()
    ) -> models.Verified:
        """Check the store's integrity.

        The check recomputes receipts, hashes, counts and budgets. It also examines version histories, leases
        and the event log. The check reads one consistent snapshot, and other processes can keep working.

        Args:
            tell: A progress callback, called as `tell(step, done, total)`.
            roots: Signed Merkle root hashes that the `retention` method returned earlier. The check confirms
                that the receipts of deleted tasks still match these hashes.

        Returns:
            A report. Problems are listed in it rather than raised.

        Raises:
            InvalidRequest: The store is a remote service. This operation needs direct access.
            ScopeDenied: The store was opened with an API key.
        """
        return self._keeper().verify(tell, list(roots))

    def repair_budgets(self) -> list[str]:
        """Correct the budgets whose totals `verify` reports as different from their recorded costs.

        Other processes can keep working. What people have granted is unchanged.

        Returns:
            The ids of the corrected budgets, such as `label:tenant=acme:month`.

        Raises:
            InvalidRequest: The store is a remote service. This operation needs direct access.
            ScopeDenied: The store was opened with an API key.
        """
        return self._keeper().repair_budgets()

    def backup(
        self,
        file: str | PathLike[str],
        *,
        force: bool = False,
        unsound: bool = False,
        tell: ProgressCallback = ignore_progress,
    ) -> models.BackedUp:
        """Write a consistent snapshot of the store to a file, while other processes keep working.

        The copy is verified before it gets its final name. Restore it with `tessera.restore`.

        Args:
            file: The path of the backup.
            force: Replace an existing file.
            unsound: Keep the backup even if verification finds problems.
            tell: A progress callback, called as `tell(step, done, total)`.

        Returns:
            A description of the backup.

        Raises:
            InvalidRequest: The file exists and `force` is not set, or the store is a remote service or on
                PostgreSQL (use `pg_dump` for PostgreSQL).
            ScopeDenied: The store was opened with an API key.
            Unavailable: Verification found problems and `unsound` is not set.
        """
        return self._keeper().backup(fsdecode(file), force=force, unsound=unsound, on_progress=tell)

    def export(
        self,
        queues: Iterable[str] | None = None,
        *,
        records: bool | None = None,
        blobs: bool | None = None,
        tell: ProgressCallback = ignore_progress,
    ) -> Iterator[dict[str, Any]]:
        """Export the store, or some of its queues, while other processes keep working.

        Without `queues`, the export contains every queue with its tasks, and all records, feeds, buckets,
        objects and blobs. Requires admin permission.

        Args:
            queues: Export only these queues.
            records: Include all records. Defaults to True for the whole store and False with `queues`.
            blobs: Include blobs and objects. With `queues`, include only the blobs that those queues refer
                to. Defaults to True for the whole store and False with `queues`.
            tell: A progress callback, called as `tell(step, done, total)`.

        Returns:
            An iterator over the export's lines, as dicts. The last line reports what is missing. Its
            `left_out` field lists failures: data that could not be exported. Its `not_exported` field counts
            deliberate omissions: data that was not requested or is never exported, such as API keys.

        Raises:
            NotFound: A queue does not exist.
        """
        from tessera.maintenance.export_file import export_lines

        is_whole = queues is None
        return export_lines(
            self,
            queues,
            records=is_whole if records is None else records,
            blobs=is_whole if blobs is None else blobs,
            on_progress=tell,
        )

    def import_lines(
        self, lines: Iterable[Mapping[str, Any]], *, tell: Callable[[int], None] = lambda lines: None
    ) -> models.Imported:
        """Load the lines of an export into this store. Requires admin permission.

        Ids, receipts and idempotency keys are preserved. Existing data is left unchanged, so you can run an
        interrupted import again. Workers cannot claim tasks from the imported queues until the import has
        finished.

        Args:
            lines: The lines produced by `export`.
            tell: A progress callback that receives the number of lines processed.

        Returns:
            A summary. `imported` counts the new entries, and `known` counts those that the store already had.
            `passed_over` gives the reason for each entry that could not be imported, and should be empty.
        """
        from tessera.maintenance.export_file import import_lines

        return import_lines(self, lines, tell)

    def make_topic(self) -> str:
        """Create a topic (an ordered log) on the Hedera public ledger.

        Agents post their claims on tasks to the topic, and the order of the messages decides who gets a task.

        Returns:
            The topic's id, to pass to `define_role`.

        Raises:
            InvalidRequest: The store is a remote service, or it uses its built-in log instead of Hedera. The
                built-in log creates topics automatically.
            ScopeDenied: The store was opened with an API key. Even an admin key cannot do this.
        """
        return self._keeper().make_topic().topic_id

    def verify_topics(
        self,
        topic_id: str | None = None,
        *,
        mirror: str | None = None,
        tell: ProgressCallback = ignore_progress,
    ) -> models.TopicsVerified:
        """Audit the task assignments made by `claim_next` and `claim_task`.

        Those methods post each claim to an ordered log (a "topic"), and the order determines who gets the
        task. The audit replays the log, recomputes its hashes and compares the winners with the store.

        Args:
            topic_id: Check only this topic.
            mirror: The URL of a mirror node (read API) of the Hedera public ledger. If given, the log is read
                from there instead of from the store's usual source.
            tell: A progress callback, called as `tell(topic, messages_done, total)`.

        Returns:
            A report. Problems are listed in it rather than raised.

        Raises:
            InvalidRequest: The store is a remote service. This operation needs direct access.
            ScopeDenied: The store was opened with an API key.
        """
        return self._keeper().verify_topics(topic_id, mirror, tell)

    def _keeper(self) -> Keeper:
        keeper = getattr(self._transport, "keeper", None)
        if keeper is None:
            raise InvalidRequest(
                "this operation needs direct access to the store; use the store's file path or database URL "
                "on the store's machine"
            )
        return keeper()


class ExportMethods:
    """The methods of `Tessera` that export and import a store's data in batches."""

    _call: Callable[..., Any]

    def export_entries(
        self,
        what: str = "tasks",
        queues: Iterable[str] | None = None,
        *,
        limit: int = 1_000,
        after: str | None = None,
        format: int = 8,
    ) -> models.Exported:
        """Export one page of one section of the store. Most callers should use `export` instead.

        Requires admin permission.

        Args:
            what: The section: "tasks" (with their results and other data), "notes" (on queues) or "records".
                The others are "queues", "removed", "costs", "pauses", "schedules", "feeds", "buckets",
                "objects", "blobs", "transcripts", "steps", "shared_limits", "groups", "messages", "budgets",
                "step_inputs", "named_budgets", "budget_rules" and "erased".
            queues: Only these queues. Defaults to all.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.
            format: Has no effect. Entries always have the current format.

        Returns:
            The `entries` as JSON values, and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: A queue does not exist.
        """
        names = None if queues is None else ",".join(queues)
        return self._call("export_entries", what=what, queues=names, limit=limit, after=after, format=format)

    def import_entries(
        self,
        entries: Iterable[Mapping[str, Any]],
        *,
        finish: bool = False,
        queues: Iterable[str] | None = None,
        conflicts: Iterable[str] = (),
    ) -> models.Imported:
        """Import a batch of export entries in one transaction.

        Most callers should use `import_lines` instead. Requires admin permission.

        Args:
            entries: Up to 1,000 entries, in export order.
            finish: Complete the import. After the last batch, call with `finish=True` and no entries. Repeat
                that call while the response's `left` field is True, which means that work remains.
            queues: The queues that `finish` applies to. Defaults to all.
            conflicts: The `conflicts` from earlier responses. They name the tasks and other items that
                already exist here with different data. Entries for those items are skipped.

        Returns:
            A summary. `imported` counts the new entries, and `known` counts those that the store already had.
            `passed_over` gives the reason for each entry that could not be imported.
        """
        names = None if queues is None else list(queues)
        return self._call(
            "import_entries", entries=list(entries), finish=finish, queues=names, conflicts=list(conflicts)
        )
