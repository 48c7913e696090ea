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

    `epoch` is the number from which fencing tokens, event numbers and feed cursors continue. `tokens_raised`
    counts the tasks that got a new fencing token. `keys_revoked` counts the API keys that were valid in the
    backup but had been revoked since. The restore revokes them again.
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
    """A queue's expired leases and overdue tasks, which `tessera reap` would process.

    A task is overdue if it is still waiting although its delay or timeout has passed. `late_seconds` is the
    time since the earliest missed deadline.
    """

    expired_leases: int
    overdue_tasks: int
    late_seconds: float


class TimeFigures(Answer, frozen=True):
    """Measurements of clock skew and of delays in the store's background processing.

    - `clock_behind_seconds`: how far this machine's clock is behind the store's latest timestamp.
    - `reaped_seconds_ago`: the time since background processing last finished, or null if it never has.
    - `late`: each queue's backlog for that processing, such as expired leases.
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

    `what` is the type of data to export.

    Notes on a task come with `tasks`, so `notes` covers only notes on queues. `removed` and `costs` describe
    deleted tasks. `blobs` returns only hashes; use `get_blob` for the content.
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
        "groups",
        "shared_limits",
        "messages",
        "budgets",
        "step_inputs",
        "named_budgets",
        "budget_rules",
        "erased",
    ] = "tasks"
    queues: Annotated[str, Meta(max_length=6_500)] | None = None
    """Comma-separated queue names. Default: all queues."""
    limit: Limit = limits.PAGE_MAX
    after: Annotated[str, Meta(max_length=400)] | None = None
    format: Annotated[int, Meta(ge=1, le=8)] = 8
    """Has no effect. Entries always have the current format."""


class Exported(Answer, frozen=True):
    """A page of export entries, each with a `type`. `next` is the next page's cursor, or null at the end.

    `left_out` gives the reason for each requested item that had to be skipped.

    `not_exported` counts the data that exports never include, such as events and API keys. It is filled in
    only when the request asks for queues, and only on the first page.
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
    entries. Finishing can take several requests, so repeat it until the response has `left: false`. `queues`
    selects the queues to finish (default: all).
    """

    entries: Annotated[list[Document], Meta(max_length=limits.PAGE_MAX)]
    finish: bool = False
    """True if this request completes the import."""
    queues: list[Name] | None = None
    conflicts: list[str] = []


class Imported(Answer, frozen=True):
    """The result of an import.

    `known` counts the entries that the store already had. `passed_over` gives the reason for each skipped
    entry. `conflicts` lists the exported ids and names that the store already uses for something else.
    """

    imported: int
    """The number of entries imported."""
    known: int
    """The number of entries that already existed."""
    passed_over: dict[str, str]
    left: bool = False
    """True if work remains, so the request to finish must be repeated."""
    conflicts: list[str] = []
