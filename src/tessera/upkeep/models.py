"""Request and response models for maintenance operations."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from tessera.core import limits
from tessera.core.models import Answer, Document, Limit, Model, Name


class Check(Answer, frozen=True):
    """The totals of one integrity check: items checked (`looked_at`) and problems found (`wrong`)."""

    name: str
    looked_at: int
    wrong: int


class Finding(Answer, frozen=True):
    """A problem found by an integrity check. `thing` is the affected item and `says` is the description."""

    check: str
    thing: str
    says: str


class Verified(Answer, frozen=True):
    """The result of verifying a store.

    `checks` has the totals of each check. `findings` lists the first few problems that each check found.
    """

    ok: bool
    as_of: str
    checks: list[Check]
    findings: list[Finding]


class BackedUp(Answer, frozen=True):
    """A completed backup, which contains everything up to event `last_seq`."""

    file: str
    bytes: int
    last_seq: int
    last_event_at: str | None
    verified: Verified


class Epoch(Answer, frozen=True):
    """The result of invalidating all earlier leases and fencing tokens after a restore.

    `epoch` is the number from which the store's counters continue. `tokens_raised` counts the tasks that got
    a new fencing token. `keys_revoked` counts the API keys that were valid in the backup but had been revoked
    since. The restore revokes them again.
    """

    epoch: int
    restored_at: str
    last_event_at: str | None
    leases_ended: int
    tokens_raised: int
    keys_revoked: int
    approvals_ended: int


class Restored(Answer, frozen=True):
    """The result of restoring a backup.

    If a damaged store was replaced, `moved_aside` is where it was moved to.
    """

    store: str
    file: str
    replaced: bool
    moved_aside: str | None
    epoch: Epoch


class Moved(Answer, frozen=True):
    """The result of migrating a store to another database. The copy was compared row by row and verified.

    `resumed` is true if this run continued an interrupted migration.
    """

    source: str
    target: str
    rows: int
    resumed: bool
    verified: Verified


class Advice(Answer, frozen=True):
    """The result of one `doctor` check.

    `level` is `fine`, `note` (worth knowing) or `act` (needs action). The `says` field holds the finding, and
    the `do` field holds the suggested fix.
    """

    subject: str
    level: Literal["fine", "note", "act"]
    says: str
    do: str | None = None


class FileFigures(Answer, frozen=True):
    """The size of the write-ahead log and the free space on the store's disk, in bytes."""

    wal_bytes: int
    disk_free_bytes: int | None


class LateQueue(Answer, frozen=True):
    """A queue's backlog of expired leases and past-due tasks, which `tessera reap` would process.

    `late_seconds` is how long the oldest item has been overdue.
    """

    expired_leases: int
    overdue_tasks: int
    late_seconds: float


class TimeFigures(Answer, frozen=True):
    """Measurements of how far the store's clock and timed work are lagging.

    `clock_behind_seconds` is how far this machine's clock is behind the store's latest timestamp. `late` has
    each queue's backlog of expired leases and overdue tasks. `reaped_seconds_ago` is the time since `reap`
    last finished, or null if it never has.
    """

    clock_behind_seconds: float
    reaped_seconds_ago: float | None
    late: dict[str, LateQueue]


class Diagnosis(Answer, frozen=True):
    """The findings of `doctor`, with the measurements they are based on.

    `ok` is false if any finding needs action. `files` is null if the store is not a SQLite file. `times` is
    null if the store could not be read.
    """

    ok: bool
    store: str
    advice: list[Advice]
    files: FileFigures | None
    times: TimeFigures | None = None


class ExportEntries(Model, frozen=True):
    """A request for one page of an export. Set `after` to the previous page's `next`.

    `what` selects the data. The choices depend on `format`, and each format includes the earlier ones:

    - Format 1: `tasks` (with all their data), `notes` (about queues) and `records`.
    - Format 2: `queues`, `pauses`, `schedules`, `feeds`, `buckets`, `objects`, `blobs`, `removed` (tasks that
      retention removed) and `costs` (of removed tasks). Tasks and records also get more fields.
    - Format 3: `transcripts`.
    - Format 4: `steps` and `shared_limits`.

    `blobs` returns only hashes. Use `get_blob` for the content.
    """

    what: Literal[
        "tasks",
        "notes",
        "records",
        "queues",
        "removed",
        "costs",
        "pauses",
        "schedules",
        "feeds",
        "buckets",
        "objects",
        "blobs",
        "transcripts",
        "steps",
        "shared_limits",
    ] = "tasks"
    queues: Annotated[str, Meta(max_length=6_500)] | None = None  # comma-separated; null for all
    limit: Limit = limits.PAGE_MAX
    after: Annotated[str, Meta(max_length=400)] | None = None
    format: Annotated[int, Meta(ge=1, le=4)] = 1


class Exported(Answer, frozen=True):
    """A page of export entries, each with a `type`. `next` is the next page's cursor, or null at the end.

    `left_out` maps each item that should have been exported, but could not be, to the reason. `not_exported`
    counts data outside the queues, such as events and API keys. Those counts come once, on the first page of
    `what=queues`.
    """

    entries: list[Document]
    next: str | None
    left_out: dict[str, str] = {}
    not_exported: dict[str, int] = {}


class ImportEntries(Model, frozen=True):
    """A request to import a batch of entries, in the order in which they were exported.

    Each response lists `conflicts`: exported ids that the store already uses for something else. Send all
    conflicts so far with each later request, so that entries that refer to those ids are skipped too.

    Queues are paused during the import. To unpause them after the last batch, send `finish: true` with no
    entries. Repeat that while the response has `left: true`. `queues` selects the queues to finish (default:
    all).
    """

    entries: Annotated[list[Document], Meta(max_length=limits.PAGE_MAX)]
    finish: bool = False
    queues: list[Name] | None = None
    conflicts: list[str] = []


class Imported(Answer, frozen=True):
    """The result of an import.

    `known` counts the entries that the store already had. `passed_over` gives the reason for each skipped
    entry. `conflicts` lists the tasks, records, feeds and objects that clash with different data of the same
    name.
    """

    imported: int
    known: int
    passed_over: dict[str, str]
    left: bool = False
    conflicts: list[str] = []
