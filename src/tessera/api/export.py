"""Low-level `Tessera` methods for copying data between stores."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from tessera import models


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
