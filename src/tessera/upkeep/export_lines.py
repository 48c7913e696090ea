"""An export as lines of JSON, and the way back: a header, queues, tasks, notes, records, an end.

Both ways hold a page at a time, however long the file is. `docs/guides/export.md` is about the format.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import structs

from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.limits import BATCH_BYTES_MAX, IMPORTED_TOGETHER_MAX
from tessera.core.names import VERSION
from tessera.core.progress import Tell
from tessera.upkeep.entries import FORMAT
from tessera.upkeep.models import Imported

HEADER: Final = "tessera"
_HASH: Final = re.compile(rb"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")
_REMEMBERED: Final = (
    100_000  # hashes that were looked up; then it begins again, for a blob twice does no harm
)
_encode = msgspec.json.Encoder().encode


def exported(
    store: Any, queues: Iterable[str] | None, *, records: bool, blobs: bool, tell: Tell
) -> Iterator[dict[str, Any]]:
    """The lines of an export."""
    names = None if queues is None else list(queues)
    counts = store.counts()
    settings = {queue.name: queue for queue in store.queues()}
    if names is not None and (unknown := sorted({*names} - settings.keys())):
        raise NotFound(f"no queue {unknown[0]}")
    if records:
        store.export_entries("records", limit=1)  # a key that may not read them is refused before any line
    meant = sorted(settings) if names is None else names
    yield {
        "type": HEADER, "format": FORMAT, "version": VERSION, "exported_at": counts.as_of, "queues": names,
        "records": records, "blobs": blobs,
    }  # fmt: skip
    lines = 1
    for name in meant:
        told = [{"kind": one.kind, "text": one.text} for one in store.instructions(name) if one.text]
        yield {"type": "queue", **structs.asdict(settings[name]), "instructions": told}
        lines += 1
    total = sum(sum(structs.astuple(counts.queues[name])) for name in meant if name in counts.queues)
    seen: set[bytes] = set()
    done = 0
    for what in ("tasks", "notes", *(["records"] if records else [])):
        after: str | None = None
        while True:
            page = store.export_entries(what, None if what == "records" else names, after=after)
            if blobs:
                for blob in _blobs(store, page.entries, seen):
                    yield blob
                    lines += 1
            yield from page.entries
            lines += len(page.entries)
            done += sum(entry["type"] == "task" for entry in page.entries)
            tell(what, done, max(total, done))
            after = page.next
            if after is None:
                break
    yield {"type": "end", "lines": lines + 1}


def _blobs(store: Any, entries: list[Any], seen: set[bytes]) -> Iterator[dict[str, Any]]:
    """The blobs that some entries name by their hash."""
    if len(seen) > _REMEMBERED:
        seen.clear()
    for found in dict.fromkeys(_HASH.findall(_encode(entries))):
        digest = bytes.fromhex(found.decode())
        if digest in seen:
            continue
        seen.add(digest)
        try:
            data = store.get_blob(found.decode())
        except NotFound:
            continue  # a hash of something else
        yield {"type": "blob", "sha256": found.decode(), "data": base64.b64encode(data).decode()}


def imported(
    store: Any, lines: Iterable[Mapping[str, Any]], tell: Callable[[int], None]
) -> Imported:  # fmt: skip
    """Import the lines of an export."""
    given = iter(lines)
    header = next(given, {})
    if header.get("type") != HEADER:
        raise InvalidRequest("this is no export: its first line has no type tessera")
    if header.get("format") != FORMAT:
        raise InvalidRequest(f"this export has format {header.get('format')}, this version reads {FORMAT}")
    work = _Import(store)
    number, ended = 1, False
    for line in given:
        number += 1
        ended = line.get("type") == "end"
        if not ended:
            work.take(line, number)
        elif line.get("lines") != number:
            raise InvalidRequest(f"line {number}: the export had {line.get('lines')} lines: some are missing")
        tell(number)
    if not ended:
        work.send()
        raise InvalidRequest(
            f"the file ends after line {number}, before the export's end: what it holds is imported, and its "
            "queues give no leases; get the whole file and import it again"
        )
    return work.finish()


class _Import:
    """An import under way: the entries that go together."""

    def __init__(self, store: Any) -> None:
        self._store = store
        self._queues = {queue.name for queue in store.queues()}
        self._entries: list[Mapping[str, Any]] = []
        self._size = 0
        self._strangers: frozenset[str] = frozenset()  # passed over just now: what follows belongs to them
        self._done = Imported(imported=0, known=0, passed_over={})

    def take(self, line: Mapping[str, Any], number: int) -> None:
        """One line more."""
        kind = line.get("type")
        if kind == "queue":
            self._queue(line, number)
        elif kind == "blob":
            self._blob(line, number)
        elif kind == "task" or line.get("task_id") not in self._strangers:
            size = len(_encode(line))
            if self._entries and (
                self._size + size > BATCH_BYTES_MAX or len(self._entries) >= IMPORTED_TOGETHER_MAX
            ):
                self.send()
                if kind != "task" and line.get("task_id") in self._strangers:
                    return
            self._entries.append(line)
            self._size += size

    def _queue(self, line: Mapping[str, Any], number: int) -> None:
        """Make a queue as it was. One that is there keeps its settings."""
        settings = {name: value for name, value in line.items() if name not in ("type", "instructions")}
        name = settings.get("name")
        if not isinstance(name, str):
            raise InvalidRequest(f"line {number}: a queue without a name")
        if name not in self._queues:
            self._store.define_queue(**settings)
            for told in line.get("instructions", ()):
                self._store.set_instructions(told["text"], name, told.get("kind"))

    def _blob(self, line: Mapping[str, Any], number: int) -> None:
        try:
            data = base64.b64decode(str(line.get("data")), validate=True)
        except binascii.Error as error:
            raise InvalidRequest(f"line {number}: the blob's data is not base64") from error
        if self._store.put_blob(data) != line.get("sha256"):
            raise InvalidRequest(f"line {number}: the blob's data does not fit its hash")

    def send(self, finish: bool = False) -> bool:
        """Import what has come so far, in one transaction. Whether there is something left to finish."""
        part = self._store.import_entries(self._entries, finish=finish)
        self._strangers = frozenset(part.passed_over)
        self._done = Imported(
            imported=self._done.imported + part.imported, known=self._done.known + part.known,
            passed_over={**self._done.passed_over, **part.passed_over},
        )  # fmt: skip
        self._entries, self._size = [], 0
        return bool(part.left)

    def finish(self) -> Imported:
        """Import the rest, and let the queues give leases again."""
        if self._entries:
            self.send()
        while self.send(finish=True):
            pass
        return self._done
