"""Write and read an export file, for `tessera export` and `tessera import`.

The file is JSON Lines: a header, the entries, and an end marker. docs/reference/export-format.md describes
it. This module runs in the client, and calls the store's `export_entries` and `import_entries` operations.

An export holds only one page and one blob in memory at a time. An import sends one batch at a time, and skips
what the store already has, so an interrupted import resumes when it is run again.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from msgspec import structs
from msgspec.structs import asdict

from tessera.core.canonical_json import strict_json
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, Unavailable
from tessera.core.limits import BATCH_BYTES_MAX, INTEGER_MAX
from tessera.core.models import decode
from tessera.core.names import LANDING_QUEUE_SUFFIX, VERSION
from tessera.core.paging import all_pages
from tessera.core.progress import ProgressCallback
from tessera.maintenance.entries import FORMAT, read_entry, references
from tessera.maintenance.models import Imported
from tessera.queue.models import DefineLimit, DefineQueue, DefineSharedLimit, QueueConfig
from tessera.queue.state import queue_settings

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
IMPORTED_TOGETHER_MAX: Final = 500  # entries that an import writes per transaction
_FORMAT_OF_0_9: Final = 8
Line = Mapping[str, Any]
_NOT_SETTINGS: Final = ("type", "instructions", "limits", "pinned")
# Each feed, bucket, object version and step blob needs its own reads, which are round trips on D1.
_LOOKUPS_PER_BATCH_MAX: Final = 50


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
        # No item precedes the first one.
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
        for sha256 in _HASH.findall(strict_json(entries)):
            yield from self._line(sha256.decode())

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
            if fields:  # set only for the blob of an object
                self._left_out[f"blob {sha256}"] = "retention removed it during the export: export again"
        except Unavailable as error:
            self._store.blob_meta(sha256)  # raises if the whole store is unavailable
            self._left_out[f"blob {sha256}"] = error.detail
        else:
            yield {"type": "blob", "sha256": sha256, **fields, "data": data}


def import_lines(store: Any, lines: Iterable[Line], on_progress: Callable[[int], None]) -> Imported:
    """Import the lines of an export. An empty dict in `lines` stands for a blank line and is skipped."""
    numbered = ((number, line) for number, line in enumerate(lines, 1) if line != {})
    number, header = next(numbered, (1, {}))
    with _at_line(number):
        _check_header(header)
    importer = _Import(store, has_old_teams=header["format"] <= _FORMAT_OF_0_9)
    count = 1
    ended = False
    for count, (number, line) in enumerate(numbered, 2):
        with _at_line(number):
            if not isinstance(line, Mapping):
                raise InvalidRequest("each line of an export must be a JSON object")
            ended = line.get("type") == "end"
            if ended and line.get("lines") != count:
                raise InvalidRequest(
                    f"the export had {line.get('lines')} lines when written, but now has {count}: "
                    "lines were added or removed, so use an unmodified export"
                )
            entries = importer.take(_with_integers(line))
        for entry in entries:
            importer.add(entry, number)
        on_progress(count)
    importer.send()
    if not ended:
        raise InvalidRequest(
            f"the file is cut off after line {number}, before the export's end. The entries up to there were "
            "imported, but their queues remain paused: import the complete file to finish"
        )
    return importer.finish()


def _check_header(header: Line) -> None:
    if not isinstance(header, Mapping) or header.get("type") != HEADER:
        raise InvalidRequest(f'not an export: the first line must have "type": "{HEADER}"')
    file_format = header.get("format")
    if isinstance(file_format, bool) or file_format not in range(1, FORMAT + 1):
        shown = strict_json(file_format).decode()[:40]
        advice = ": upgrade Tessera" if isinstance(file_format, int) and file_format > FORMAT else ""
        raise InvalidRequest(f"this export has format {shown}, but this version reads 1 to {FORMAT}{advice}")


def _with_integers(line: Line) -> Line:
    """Convert fields such as 5.0 to the integer 5. Some programs write every number with a decimal point."""
    whole = {
        name: int(value)
        for name, value in line.items()
        if isinstance(value, float) and value.is_integer() and abs(value) <= INTEGER_MAX
    }
    return {**line, **whole} if whole else line


@contextmanager
def _at_line(number: int) -> Iterator[None]:
    """Prefix the line number to the message of any `InvalidRequest` raised inside the `with` block."""
    try:
        yield
    except InvalidRequest as error:
        raise InvalidRequest(f"line {number}: {error.detail}") from error


class _Import:
    """An import in progress: the batch that is being collected, and the totals so far."""

    def __init__(self, store: Any, *, has_old_teams: bool) -> None:
        self._store = store
        self._has_old_teams = has_old_teams
        self._existing: dict[str, QueueConfig] = {queue.name: queue for queue in store.queues()}
        self._queues: set[str] = set()  # the queues that appear in the export
        self._batch: list[tuple[int, Line, bytes]] = []
        self._size = 0
        self._lookups: set[str | int] = set()
        self._conflicts: set[str] = set()
        self._imported = self._known = 0
        self._passed_over: dict[str, str] = {}

    def take(self, line: Line) -> list[Line]:
        """Process one line of an export file, and return any entries to add to the next import batch.

        Most lines come back as `[line]`. Queues, blobs and shared limits need no batch, and are created
        immediately.
        """
        kind = line.get("type")
        if kind == "queue":
            return self._queue(line)
        if kind == "blob":
            self._blob(line)
        elif kind == "shared_limit":
            self._shared_limit(line)
        elif kind == "end":
            left_out = line.get("left_out", {})
            if not isinstance(left_out, Mapping):
                raise InvalidRequest(
                    "left_out: this field must be a JSON object; the export file is damaged or was edited"
                )
            self._passed_over |= {
                name: f"missing from the export: {reason}" for name, reason in left_out.items()
            }
        else:
            return [line]
        return []

    def add(self, entry: Line, number: int) -> None:
        """Add an entry to the batch. If the batch is full, send it first and start a new batch."""
        with _at_line(number):
            document = strict_json(entry)
        if self._size + len(document) > BATCH_BYTES_MAX or len(self._batch) >= IMPORTED_TOGETHER_MAX:
            self.send()
        self._batch.append((number, entry, document))
        self._size += len(document)
        if entry.get("type") == "task" and isinstance(queue := entry.get("queue"), str):
            self._queues.add(queue)
        elif entry.get("type") in ("item", "feed_head", "bucket", "object", "step_chunk"):
            self._lookups.add(str(entry["feed"]) if "feed" in entry else number)
            if len(self._lookups) >= _LOOKUPS_PER_BATCH_MAX:
                self.send()

    def send(self) -> None:
        """Send the entries collected so far to the store, which imports them in one transaction."""
        if not self._batch:
            return
        conflicts = sorted(self._conflicts & self._references()) if self._conflicts else []
        try:
            result = self._store.import_entries([entry for _, entry, _ in self._batch], conflicts=conflicts)
        except InvalidRequest:
            self._references()  # raises the same error with its line number
            raise
        self._count(result)
        self._batch = []
        self._size = 0
        self._lookups = set()

    def finish(self) -> Imported:
        """Resolve the remaining links between tasks, and unpause the queues."""
        while True:
            result = self._store.import_entries([], finish=True, queues=sorted(self._queues))
            self._count(result)
            if not result.left:
                return Imported(
                    self._imported,
                    self._known,
                    self._passed_over,
                    left=False,
                    conflicts=sorted(self._conflicts),
                )

    def _count(self, result: Imported) -> None:
        self._imported += result.imported
        self._known += result.known
        self._passed_over |= result.passed_over
        self._conflicts.update(result.conflicts)

    def _references(self) -> set[str]:
        named: set[str] = set()
        for number, _, document in self._batch:
            with _at_line(number):
                named |= references(read_entry(document))
        return named

    def _queue(self, line: Line) -> list[Line]:
        """Create the queue that `line` describes, and its limits. Existing ones are left unchanged.

        The queue's instructions for workers are not saved here. They are returned, for the caller to add to
        the next import batch.
        """
        settings = {name: value for name, value in line.items() if name not in _NOT_SETTINGS}
        name = decode(strict_json(settings), DefineQueue).name
        instructions = _objects(line, "instructions")
        limits = _objects(line, "limits")
        self._queues.add(name)
        if name not in self._existing:
            self._existing[name] = self._store.define_queue(**_chosen(settings, line.get("pinned")))
        team = name.removesuffix(LANDING_QUEUE_SUFFIX)
        if (
            self._has_old_teams
            and team != name
            and team in self._queues
            and not self._existing[team].coding_agents
        ):
            self._store.define_queue(team, coding_agents=True)  # those versions went by the merge queue
        existing_queue = asdict(self._existing[name])
        if differences := [
            f"{key} {value}"
            for key, value in settings.items()
            if key != "paused" and existing_queue[key] != value
        ]:
            self._passed_over[f"queue {name}"] = (
                f"its existing settings were kept, but the export has {', '.join(differences)}: "
                "apply them with `tessera queues define`"
            )
        if limits:
            self._limits(name, [decode(strict_json({**item, "queue": name}), DefineLimit) for item in limits])
        return [{**item, "type": "instructions", "queue": name} for item in instructions]

    def _limits(self, queue: str, limits: list[DefineLimit]) -> None:
        existing = {(item.kind, item.resource): item for item in self._store.limits(queue, limit=1).limits}
        for limit in limits:
            current = existing.get((limit.kind, limit.resource))
            if current is None:
                self._store.define_limit(**asdict(limit))
            elif (current.at_once, current.per_minute) != (limit.at_once, limit.per_minute):
                name = "/".join(filter(None, (queue, limit.kind, limit.resource)))
                self._passed_over[f"limit {name}"] = "kept the store's existing limit, which is different"

    def _shared_limit(self, line: Line) -> None:
        limit = decode(strict_json({key: line[key] for key in line if key != "type"}), DefineSharedLimit)
        name = f"shared limit {limit.resource}"
        applying = self._store.shared_limits(limit.resource).limits
        if current := [asdict(stored) for stored in applying if stored.resource == limit.resource]:
            if current != [asdict(limit)]:
                self._passed_over[name] = "kept the store's existing limit, which is different"
            return
        try:
            self._store.define_shared_limit(**asdict(limit))
        except Forbidden as error:
            self._passed_over[name] = error.detail

    def _blob(self, line: Line) -> None:
        if "all blobs" in self._passed_over:
            return
        try:
            data = base64.b64decode(str(line.get("data")), validate=True)
        except ValueError as error:
            raise InvalidRequest("the blob's data is not base64") from error
        if hashlib.sha256(data).hexdigest() != line.get("sha256"):
            raise InvalidRequest("the blob's data does not match its hash")
        try:
            self._store.put_blob(data, for_object=line.get("for_object") is True)
        except Forbidden as error:
            self._passed_over["all blobs"] = error.detail


def _chosen(settings: Line, pinned: object) -> Line:
    """Return a queue's exported settings, without the defaults that no person has chosen."""
    defaults = queue_settings.defaults()
    explicit = ["name", *pinned] if isinstance(pinned, list) else ["name"]
    return {name: value for name, value in settings.items() if name in explicit or value != defaults[name]}


def _objects(line: Line, field: str) -> list[Line]:
    items = line.get(field, [])
    if not isinstance(items, list) or not all(isinstance(item, Mapping) for item in items):
        raise InvalidRequest(f"{field}: must be an array of objects")
    return items
