"""The operations that set, list and preview retention periods, which say how long each type of data is kept.

The API and the database call a retention period a *term*. A *sweep* is a background scan that removes the
expired data of one queue, record store or bucket.
"""

from __future__ import annotations

from collections import Counter
from typing import Final, cast

from tessera.access.grants import Caller, require_admin
from tessera.core.errors import InvalidState, NotFound
from tessera.core.limits import DAY_SECONDS, INTEGER_MAX, RETENTION_DAYS_MAX, SECOND_US
from tessera.core.models import Nothing
from tessera.core.names import ALL
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.data.files.objects import require_bucket
from tessera.queue.rows import QueueRow
from tessera.queue.state.tasks import get_queue
from tessera.retention import receipt_log, sweeps
from tessera.retention.models import AskExpired, Expired, Retention, SetRetention, Term, What
from tessera.retention.rows import ExpiredCount, ReceiptLog, SweepRow, TermRow
from tessera.retention.sweeps import KEPT_EVENT, RetentionPeriods, Sweep
from tessera.storage.port import Transaction

# Transcripts have a default period, so "forever" must be stored. No period can be set this long.
_FOREVER_SECONDS: Final = (RETENTION_DAYS_MAX + 1) * DAY_SECONDS


def set_retention(tx: Transaction, runtime: Runtime, caller: Caller, request: SetRetention) -> Term:
    """Set the retention period for one type of data, or keep that data forever.

    Data older than the period is then removed in the background. Call the `expired` operation to preview how
    much would be removed.
    """
    require_admin(caller)
    _check_target(tx, caller, request.what, request.name)
    rows: list[TermRow] = tx.all("retention_terms")
    term = next((row for row in rows if (row.what, row.name) == (request.what, request.name)), None)
    forever = _FOREVER_SECONDS if request.what == "transcripts" else None
    keep_seconds = forever if request.days is None else round(request.days * DAY_SECONDS)
    progress: list[SweepRow] = tx.all("retention_progress")
    removed = _removed_by_period(progress, RetentionPeriods(rows)).get((request.what, request.name), 0)
    runtime.crash_point("set_retention.read")

    if keep_seconds != (None if term is None else term.keep_seconds):
        if keep_seconds is None:
            tx.write("drop_retention_term", what=request.what, name=request.name)
        else:
            params = dict(what=request.what, name=request.name, keep_seconds=keep_seconds, now=tx.now)
            tx.write("put_retention_term", **params)
        if progress:
            tx.write("restart_retention")
        caller.record(tx, "retention_set", what=request.what, name=request.name, days=request.days)
        term = None if keep_seconds is None else TermRow(request.what, request.name, keep_seconds, tx.now)
    runtime.crash_point("set_retention.written")
    if term is None:
        return Term(what=request.what, name=request.name, days=None, set_at=None, removed=removed)
    return _to_model(term, removed)


def retention(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> Retention:
    """List all retention periods, and how many expired items have been removed for each.

    When a task is removed, the hashes of its results are kept in a Merkle tree. The response includes that
    tree's signed root hash, which you can save to detect later tampering.
    """
    require_admin(caller)
    rows: list[TermRow] = tx.all("retention_terms")
    removed = _removed_by_period(tx.all("retention_progress"), RetentionPeriods(rows))
    log: ReceiptLog | None = tx.one("receipt_log")
    root, key = (None, None) if log is None else receipt_log.sign_root(tx, log)
    terms = [_to_model(row, removed.get((row.what, row.name), 0)) for row in rows]
    return Retention(
        terms=[term for term in terms if term.what != "transcripts"],
        transcript_terms=[term for term in terms if term.what == "transcripts"],
        receipts=0 if log is None else log.size,
        signed_root=root,
        public_key=key,
    )


def expired(tx: Transaction, runtime: Runtime, caller: Caller, request: AskExpired) -> Expired:
    """Preview how much data a retention period would remove now. Nothing is set or removed."""
    require_admin(caller)
    _check_target(tx, caller, request.what, request.name)
    keep_seconds = round(request.days * DAY_SECONDS)
    others = [
        row for row in tx.all("retention_terms") if (row.what, row.name) != (request.what, request.name)
    ]
    proposed = TermRow(request.what, request.name, keep_seconds, 0)
    proposed_only = RetentionPeriods([proposed])
    with_own_period = {(row.what, row.name) for row in others}
    counts = [
        _count(tx, sweep)
        for sweep in sweeps.all_sweeps(tx, proposed_only)
        if (sweep.what, sweep.name) not in with_own_period  # a name's own period overrides the default
    ]
    if request.what == "items":
        counts = [
            tx.one("count_old_items", feed=feed.feed, until=tx.now - keep_seconds * SECOND_US)
            for feed in tx.all("feeds_by_age", after=0, limit=INTEGER_MAX)
            if request.name == feed.name
            or (request.name == ALL and ("items", feed.name) not in with_own_period)
        ]
    return Expired(
        what=request.what,
        name=request.name,
        days=request.days,
        number=sum(count.number for count in counts),
        oldest_at=rfc3339_or_none(
            min((count.oldest_at for count in counts if count.oldest_at), default=None)
        ),
    )


def _count(tx: Transaction, sweep: Sweep) -> ExpiredCount:
    """Count the expired items in one queue, record store or bucket. `sweep` says which one."""
    until = sweep.cutoff(tx.now)
    if sweep.what == "tasks":
        return tx.one("count_ended_tasks", queue=sweep.number, until=until)
    if sweep.what == "outputs":
        return tx.one("count_old_outputs", queue=sweep.number, until=until)
    if sweep.what == "transcripts":
        return tx.one("count_old_transcripts", queue=sweep.number, until=until)
    if sweep.what == "events":
        last = tx.one("last_seq").value or 0
        return tx.one("count_old_events", queue=sweep.number, before=last, until=until, restored=KEPT_EVENT)
    if sweep.what == "records":
        return tx.one("count_replaced_records", store=sweep.name, until=until)
    if sweep.what == "objects":
        return tx.one("count_replaced_objects", bucket=sweep.number, until=until)
    return ExpiredCount(0, None)  # the caller counts each feed separately


def _removed_by_period(rows: list[SweepRow], periods: RetentionPeriods) -> dict[tuple[str, str], int]:
    """Return the number of items removed so far under each retention period.

    The dictionary's keys identify periods as `(data type, name)`, such as `("tasks", "builds")`.
    """
    totals: Counter[tuple[str, str]] = Counter()
    for row in rows:
        name = row.name if periods.has(row.what, row.name) else ALL
        totals[row.what, name] += row.removed
    return totals


def _check_target(tx: Transaction, caller: Caller, what: str, name: str) -> None:
    """Raise an error if `name` is not an existing queue, feed, record store or bucket.

    This catches typos. A retention period that is set for a mistyped name would silently remove nothing.
    """
    if name == ALL:
        return
    if what in sweeps.QUEUE_DATA_TYPES:
        queue: QueueRow = get_queue(tx, caller, name)
        if queue.workspace_id is not None and what == "tasks":
            raise InvalidState(
                "this queue's tasks must be kept forever: the queue belongs to a `tessera lite` workspace, "
                "and `tessera lite verify` needs the tasks to audit which agent claimed each one"
            )
    elif what == "objects":
        require_bucket(tx, name)
    elif what == "items" and tx.one("feed_named", name=name) is None:
        raise NotFound(
            f"feed {name} does not exist: check the name, or create the feed by publishing an item"
        )
    elif what == "records" and not tx.all(
        "records_page_sizes", store=name, first="", beyond="\U0010ffff", after="", limit=1
    ):
        raise NotFound(f"record store {name} does not exist: check the name with `tessera records stores`")


def _to_model(row: TermRow, removed: int) -> Term:
    return Term(
        what=cast(What, row.what),
        name=row.name,
        days=None if row.keep_seconds == _FOREVER_SECONDS else row.keep_seconds / DAY_SECONDS,
        set_at=rfc3339(row.set_at),
        removed=removed,
    )
