"""An export as lines of JSON: a header, the pages of `export_entries`, and an end.

Only one page is in memory at a time. `docs/guides/export.md` describes the format.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec import structs

from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.names import VERSION
from tessera.core.progress import Tell
from tessera.upkeep.entries import FORMAT
from tessera.upkeep.models import Exported

HEADER: Final = "tessera"
# A task that retention removes during the export is still found among the removed ones, which follow the
# tasks. Schedules come last, so that the importing store has their earlier tasks before it creates new ones.
_PARTS: Final = ("queues", "pauses", "tasks", "removed", "costs", "notes", "records", "schedules")
_HASH: Final = re.compile(rb"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")
_REMEMBERED: Final = (
    100_000  # hashes that were looked up; then it begins again, for a blob twice does no harm
)


def exported(
    store: Any, queues: Iterable[str] | None, *, records: bool, blobs: bool, tell: Tell
) -> Iterator[dict[str, Any]]:
    """The lines of an export."""
    names = None if queues is None else list(queues)
    check_version(store)
    counts = store.counts()
    if names is not None and (unknown := sorted({*names} - {queue.name for queue in store.queues()})):
        raise NotFound(f"no queue {unknown[0]}")
    if records:
        store.export_entries("records", limit=1)  # a key that may not read them is refused before any line
    yield {
        "type": HEADER, "format": FORMAT, "version": VERSION, "exported_at": counts.as_of, "queues": names,
        "records": records, "blobs": blobs,
    }  # fmt: skip
    total = sum(
        sum(structs.astuple(one)) for name, one in counts.queues.items() if not names or name in names
    )
    left_out: dict[str, str] = {}
    not_exported: dict[str, int] = {}
    seen: set[bytes] = set()
    lines, done = 1, 0
    for what in _PARTS:
        if what == "records" and not records:
            continue
        for page in _pages(store, what, names):
            left_out |= page.left_out
            not_exported |= page.not_exported
            for blob in _blobs(store, page.entries, seen) if blobs and what != "removed" else ():
                yield blob
                lines += 1
                not_exported["blobs"] = not_exported.get("blobs", 0) - 1
            yield from page.entries
            lines += len(page.entries)
            done += sum(entry["type"] == "task" for entry in page.entries)
            tell(what, done, max(total, done))
    not_exported = {name: number for name, number in not_exported.items() if number > 0}
    yield {"type": "end", "lines": lines + 1, "left_out": left_out, "not_exported": not_exported}


def check_version(store: Any) -> None:
    """Raise `InvalidRequest` if the store is behind a service that predates the current format."""
    try:
        store.export_entries("pauses", limit=1, format=FORMAT)
    except InvalidRequest as error:
        raise InvalidRequest(
            f"the service does not support export format {FORMAT}: upgrade it, or use a client of its version"
        ) from error


def _pages(store: Any, what: str, queues: list[str] | None) -> Iterator[Exported]:
    after = None
    while True:
        page: Exported = store.export_entries(what, queues, after=after, format=FORMAT)
        yield page
        if (after := page.next) is None:
            return


def _blobs(store: Any, entries: list[Any], seen: set[bytes]) -> Iterator[dict[str, Any]]:
    """The blobs that some entries name by their hash."""
    if len(seen) > _REMEMBERED:
        seen.clear()
    for found in dict.fromkeys(_HASH.findall(strict_json(entries))):
        digest = bytes.fromhex(found.decode())
        if digest in seen:
            continue
        seen.add(digest)
        try:
            data = store.get_blob(found.decode())
        except NotFound:
            continue  # a hash of something else
        yield {"type": "blob", "sha256": found.decode(), "data": base64.b64encode(data).decode()}
