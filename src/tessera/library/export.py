"""The library's methods for what goes from one store to another. (`store.py` says how methods are.)"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from tessera import models


class ExportVerbs:
    """What `Tessera` can do with the entries of an export, page by page."""

    _call: Callable[..., Any]

    def export_entries(
        self,
        what: str = "tasks",
        queues: Iterable[str] | None = None,
        *,
        limit: int = 1_000,
        after: str | None = None,
        format: int = 1,
    ) -> models.Exported:
        """A page of `tasks` with all that belongs to them, of `notes` about queues or of `records`, as JSON
        values. Pass `next` as `after` for the page that follows. `export` gives all of it. Format 1 omits
        what its readers would reject; format 2 is complete, and also has `queues`, `removed`, `costs`,
        `pauses`, `schedules`, `feeds`, `buckets`, `objects` and `blobs`.
        """
        names = None if queues is None else ",".join(queues)
        newer = {} if format == 1 else {"format": format}  # an older service rejects the field
        return self._call("export_entries", what=what, queues=names, limit=limit, after=after, **newer)

    def import_entries(
        self,
        entries: Iterable[Mapping[str, Any]],
        *,
        finish: bool = False,
        queues: Iterable[str] | None = None,
        conflicts: Iterable[str] = (),
    ) -> models.Imported:
        """Import some entries of an export, in its order, all in one transaction. `finish` goes alone behind
        the last ones, and again while there is something `left`. It applies to `queues`, by default to all.
        Pass the `conflicts` of earlier calls. `import_lines` does all of that.
        """
        newer = {} if queues is None else {"queues": list(queues)}  # an older service rejects these fields
        if taken := list(conflicts):
            newer["conflicts"] = taken
        return self._call("import_entries", entries=list(entries), finish=finish, **newer)
