"""Produce an export as JSON Lines: a header, the pages of `export_entries`, and an end marker.

Only one page and one blob are in memory at a time. docs/reference/export-format.md describes the format.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec import structs

from tessera.core.canonical_json import strict_json
from tessera.core.errors import Forbidden, NotFound, Unavailable
from tessera.core.names import VERSION
from tessera.core.operations.paging import all_pages
from tessera.core.operations.progress import ProgressCallback
from tessera.maintenance.entries import FORMAT

HEADER: Final = "tessera"
# The order matters. Removed tasks follow tasks, so a task that retention removes during the export is still
# included. Blobs follow everything that can refer to them, so blobs stored during the export are included.
# Erased versions follow records and objects, so those erased during the export are included.
# Schedules come last, so the importing store has their earlier tasks before it creates new ones.
_WHOLE_STORE: Final = ("feeds", "buckets", "blobs", "objects")
_PARTS: Final = (
    "queues", "pauses", "tasks", "transcripts", "steps", "shared_limits", "groups", "messages", "budgets",
    "step_inputs", "named_budgets", "budget_rules", "removed", "costs", "notes", "records", *_WHOLE_STORE,
    "erased", "schedules",
)  # fmt: skip
_HASH: Final = re.compile(rb"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")
_SEEN_HASHES_MAX: Final = 100_000  # the set is then cleared, because exporting a blob twice is harmless


def export_lines(
    store: Any, queues: Iterable[str] | None, *, records: bool, blobs: bool, on_progress: ProgressCallback
) -> Iterator[dict[str, Any]]:
    """Yield the lines of an export."""
    names = None if queues is None else list(queues)
    counts = store.counts()
    if names is not None and (unknown := sorted({*names} - {queue.name for queue in store.queues()})):
        raise NotFound(f"queue {unknown[0]} does not exist")
    if records:
        try:
            store.export_entries("records", limit=1)
        except Forbidden as error:  # fail before writing any output
            raise Forbidden(
                "exporting records needs an API key with the `store` scope: use such a key, or export "
                "the queues by name with `tessera export QUEUE`, which omits records"
            ) from error
    yield {
        "type": HEADER,
        "format": FORMAT,
        "version": VERSION,
        "exported_at": counts.as_of,
        "queues": names,
        "records": records,
        "blobs": blobs,
    }
    tasks = sum(
        sum(structs.astuple(queue_counts))
        for name, queue_counts in counts.queues.items()
        if not names or name in names
    )
    wanted = dict.fromkeys(_WHOLE_STORE, names is None) | {
        "records": records,
        "erased": records or names is None,
    }
    if not blobs:
        wanted |= {"blobs": False, "objects": False}
    left_out: dict[str, str] = {}
    not_exported: dict[str, int] = {}
    reader = _BlobReader(store, left_out)
    lines = 1
    for what in (part for part in _PARTS if wanted.get(part, True)):
        done = 0
        total = tasks if what == "tasks" else not_exported.pop(what, 0)
        for page in all_pages(store.export_entries, what, names):
            left_out |= page.left_out
            not_exported |= page.not_exported
            if blobs and names is not None and what not in ("removed", "transcripts", "erased"):
                for blob in reader.referred_to(page.entries):
                    yield blob
                    lines += 1
                    not_exported["blobs"] = not_exported.get("blobs", 0) - 1
            for line in reader.with_bytes(page.entries):
                yield line
                lines += 1
                if total and _is_progress(what, line):
                    done += 1
                    on_progress(what, done, max(total, done))
            on_progress(what, done, max(total, done))
    not_exported.pop("transcripts", None)  # they are exported with their queues
    not_exported = {name: number for name, number in not_exported.items() if number > 0}
    yield {"type": "end", "lines": lines + 1, "left_out": left_out, "not_exported": not_exported}


def _is_progress(what: str, line: dict[str, Any]) -> bool:
    """Return True if this line of the export advances the progress count.

    Each task, bucket and blob counts once. A feed, record or object can span many lines, so only its first
    line counts.
    """
    if what == "feeds":
        return bool(line.get("follows", line["cursor"] - 1) == 0)
    if what == "transcripts":
        return bool(line["number"] == 1)
    if what in ("records", "objects"):
        return line.get("version") == 1 or "oldest" in line
    return line["type"] in ("task", "bucket") or what == "blobs"


class _BlobReader:
    """A reader that fetches blobs one at a time and reports damaged blobs in `left_out`."""

    def __init__(self, store: Any, left_out: dict[str, str]) -> None:
        self._store = store
        self._left_out = left_out
        self._seen: set[str] = set()

    def referred_to(self, entries: list[Any]) -> Iterator[dict[str, Any]]:
        """Fetch each blob whose hash appears in `entries`, and yield it as a line for the export file."""
        for found in _HASH.findall(strict_json(entries)):
            yield from self._line(found.decode())

    def with_bytes(self, entries: list[Any]) -> Iterator[dict[str, Any]]:
        """Yield the entries together with the content that they refer to.

        A blob entry gets the blob's data. An object entry is preceded by the blob that holds the object's
        content.
        """
        for entry in entries:
            if entry["type"] == "blob":
                yield from self._line(entry["sha256"])
                continue
            if entry["type"] == "object":
                yield from self._line(entry["sha256"], for_object=True)
            yield entry

    def _line(self, sha256: str, **fields: bool) -> Iterator[dict[str, Any]]:
        if sha256 in self._seen:
            return
        if len(self._seen) > _SEEN_HASHES_MAX:
            self._seen.clear()
        self._seen.add(sha256)
        try:
            data = base64.b64encode(self._store.get_blob(sha256)).decode()
        except NotFound:  # not a blob's hash, unless retention has just removed an object version
            if fields:
                self._left_out[f"blob {sha256}"] = "retention removed it during the export: export again"
        except Unavailable as error:
            self._store.blob_meta(sha256)  # raises if the whole store is unavailable
            self._left_out[f"blob {sha256}"] = error.detail
        else:
            yield {"type": "blob", "sha256": sha256, **fields, "data": data}
