"""Diagnose a SQLite store and suggest fixes. Some checks are shared with PostgreSQL and D1.

Each check yields `Advice(subject, level, finding, fix)`. The level is `fine`, `note` (worth knowing) or `act`
(needs action). `Facts` is what a probe of the file has found.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from tessera.access import key_expiry
from tessera.access.grants import OWNER
from tessera.core.errors import TesseraError
from tessera.core.limits import BUSY_SECONDS_MAX, HELD_BACK_COUNTED_MAX, REAP_SECONDS_MAX, WAL_BYTES_LARGE
from tessera.core.runtime import Runtime
from tessera.core.system.install_hints import how_to_install
from tessera.data.recall import index
from tessera.maintenance import health, upgrade_steps
from tessera.maintenance.models import Advice, Diagnosis, FileFigures, TimeFigures
from tessera.maintenance.upgrade_steps import StoreFacts
from tessera.monitoring.triage.models import AskFailures
from tessera.monitoring.triage.search import failures
from tessera.queue.dashboard_queries import AskParked, parked
from tessera.queue.limits import waiting
from tessera.storage import disk_checks
from tessera.storage.disk_checks import MOUNTED_READ_ONLY, SANDBOXED
from tessera.storage.port import Transaction
from tessera.storage.sqlite.lasting_locks import OPEN_ELSEWHERE
from tessera.storage.sqlite.probe import Facts, probe
from tessera.storage.sqlite.readers import query_file

DISK_BYTES_SPARE: Final = 256 << 20  # warn when free disk space is below this
CLOCK_BEHIND_SECONDS: Final = 5  # warn when the wall clock is this far behind the store's latest timestamp

_RESTORE = "restore a backup with `tessera restore FILE --force`"
_CREATE = "choose another store with --store, or create one with `tessera queues define NAME`"
_CHOOSE_FILE = "pass the path of the store's file with --store"
_FIX_PERMISSIONS = "run as the user who owns the store, or change the permissions"


def doctor(path: str, runtime: Runtime, *, patience_seconds: float = BUSY_SECONDS_MAX) -> Diagnosis:
    """Check a SQLite store's file, disk, locks, integrity, clock and queues. Changes nothing."""
    facts = probe(path, int(patience_seconds * 1_000))
    files = health.file_figures(path)
    times = None
    advice = [*_check_file(facts, path), *_check_environment(facts), *_check_disk(files)]
    if facts.is_store and facts.refusal is None:
        advice += [*_check_integrity(facts), *_check_wal(facts, files), *_check_locks(facts)]
        if facts.schema == facts.schema_known and not facts.damage:
            try:
                times = query_file(path, runtime, health.time_figures)
                advice += [*_check_clock(times), *overdue_advice(times)]
                advice += query_file(path, runtime, content_advice)
            except TesseraError as error:
                advice.append(Advice("store", "act", error.detail, "run `tessera verify` for details"))
        advice += _upgrade_steps(facts, path, runtime)
    return diagnosis(path, advice, times, files)


def diagnosis(
    store: str, advice: list[Advice], times: TimeFigures | None, files: FileFigures | None = None
) -> Diagnosis:
    """Build a diagnosis from the results of the checks.

    The diagnosis is `ok` unless a result needs action.
    """
    ok = all(item.level != "act" for item in advice)
    return Diagnosis(ok=ok, store=store, advice=advice, files=files, times=times)


def schema_advice(version: int | None, current: int, subject: str = "store") -> Advice:
    """Compare a store's schema `version` with the `current` version.

    `version` is None for an empty database.
    """
    if version is None:
        return Advice(subject, "act", "the database does not contain a store yet", _CREATE)
    versions = f"(schema {version}; this version uses {current})"
    if version > current:
        fix = "upgrade Tessera on this machine, or restore a backup from the earlier version"
        return Advice(subject, "act", f"the store was written by a newer Tessera {versions}", fix)
    if version < current:
        return Advice(subject, "note", f"the store was written by an older version {versions}")
    return Advice(subject, "fine", "the store's schema is up to date")


def _upgrade_steps(facts: Facts, path: str, runtime: Runtime) -> list[Advice]:
    if facts.schema is None or facts.schema > facts.schema_known or facts.damage:
        return []
    query = partial(query_file, path, runtime, upgrade_steps.rows_of)
    backup = "with `tessera backup FILE`"
    processes = _pids(facts.holders.present)
    return upgrade_steps.of_store(StoreFacts(facts.schema, facts.schema_known, query, backup, processes))


def _check_file(facts: Facts, path: str) -> Iterator[Advice]:
    version = facts.schema_known if facts.schema is None else facts.schema
    yield _file_problem(facts, path) or schema_advice(version, facts.schema_known, "file")
    if facts.left_behind:
        problem = f"an interrupted copy left {', '.join(facts.left_behind)} behind"
        yield Advice("file", "note", problem, "delete it, unless a backup or a restore is running now")


def _file_problem(facts: Facts, path: str) -> Advice | None:
    """Return advice if the store's file is missing, inaccessible, damaged or incompatible.

    Returns None if the file is usable.
    """
    problem = None
    fix = None
    if not facts.folder_exists:
        problem = f"the directory of {path} does not exist"
        fix = "create the directory, or choose another store with --store"
    elif not facts.exists:
        problem = f"there is no store at {path}"
        fix = _CREATE
    elif not facts.is_file:
        problem = f"{path} is not a file"
        fix = _CHOOSE_FILE
    elif not facts.readable:
        problem = f"{path} is not readable by this user"
        fix = _FIX_PERMISSIONS
    elif facts.holders.other_name:
        problem = OPEN_ELSEWHERE
        fix = "stop the processes that use the other path, and use one path everywhere"
    elif facts.is_unreadable:
        problem = facts.refusal
        fix = _RESTORE if facts.is_store else f"if it was a store, {_RESTORE}"
    elif facts.refusal is None and not facts.is_store:
        problem = f"{path} is a database, but not a Tessera store"
        fix = _CHOOSE_FILE
    elif facts.schema is not None and facts.schema > facts.schema_known:
        return schema_advice(facts.schema, facts.schema_known, "file")
    elif not facts.writable and facts.unwritable not in (MOUNTED_READ_ONLY, SANDBOXED):
        problem = f"{path} is not writable by this user"
        fix = _FIX_PERMISSIONS
    elif facts.unwritable is not None:
        problem = facts.unwritable
        fix = "fix that, then restart the processes that use the store; no restore is needed"
    elif not facts.folder_writable:
        problem = f"the directory of {path} is not writable, so SQLite cannot create its write-ahead log"
        fix = _FIX_PERMISSIONS
    elif facts.refusal is not None:
        problem = facts.refusal
        fix = "fix that and try again; no restore is needed"
    return None if problem is None else Advice("file", "act", problem, fix)


def _check_environment(facts: Facts) -> Iterator[Advice]:
    """Report SQLite versions and file systems that can corrupt a healthy store."""
    if has_wal_reset_bug(facts.sqlite):
        message = (
            f"SQLite {facts.sqlite} has a bug that can corrupt a store when its write-ahead log is reset"
        )
        yield Advice("sqlite", "act", message, f"to upgrade SQLite, {how_to_install('apsw>=3.51.3')}")
    if facts.file_system_risk is not None:
        yield Advice("disk", "act", facts.file_system_risk, disk_checks.FILE_SYSTEM_REMEDY)
    if not facts.has_lasting_locks:
        message = (
            "the store's file system lacks open file description (OFD) locks, so a program that both uses the"
            " store and opens its files directly can lose writes"
        )
        yield Advice("disk", "act", message, "move the store to another local disk, or use PostgreSQL")


def has_wal_reset_bug(version: str) -> bool:
    """Return True if a SQLite version has the WAL reset bug that was fixed in 3.51.3, 3.50.7 and 3.44.6."""
    number = tuple(int(part) for part in version.split(".")[:3])
    return (3, 7, 0) <= number < (3, 51, 3) and not any(
        fixed <= number < (3, fixed[1] + 1, 0) for fixed in ((3, 50, 7), (3, 44, 6))
    )


def _check_disk(files: FileFigures) -> Iterator[Advice]:
    if files.disk_free_bytes is not None:
        message = f"{_size(files.disk_free_bytes)} free on the store's disk"
        if files.disk_free_bytes < DISK_BYTES_SPARE:
            yield Advice(
                "disk",
                "act",
                message,
                f"free some space: below {_size(DISK_BYTES_SPARE)}, writes may soon fail",
            )
        else:
            yield Advice("disk", "fine", message)


def _check_integrity(facts: Facts) -> Iterator[Advice]:
    if facts.damage:
        message = f"the file is damaged: {'; '.join(facts.damage)}"
        yield Advice(
            "pages",
            "act",
            message,
            f"stop all processes that use it, save a copy of the file, then {_RESTORE}",
        )
    else:
        yield Advice("pages", "fine", "SQLite found no damage; `tessera verify` also checks the contents")


def _check_wal(facts: Facts, files: FileFigures) -> Iterator[Advice]:
    message = f"the write-ahead log is {_size(files.wal_bytes)}"
    if files.wal_bytes < 2 * WAL_BYTES_LARGE:
        yield Advice("log", "fine", message)
        return
    if facts.holders.reading:
        message += (
            f", and process {_pids(facts.holders.reading)} has a long read open that keeps it from shrinking"
        )
    yield Advice("log", "act", message, "stop the longest-running reader, or reopen the store")


def _check_locks(facts: Facts) -> Iterator[Advice]:
    holders = facts.holders
    if facts.locked:
        holder = f" by process {_pids(holders.writing)}" if holders.writing else " by another process"
        message = (
            f"the write lock has been held{holder} for {BUSY_SECONDS_MAX} seconds, which blocks all writes"
        )
        yield Advice(
            "locks", "act", message, "wait for that process, or stop it to roll back its uncommitted changes"
        )
    elif holders.present:
        yield Advice(
            "locks", "fine", f"open in process {_pids(holders.present)}; the write lock is available"
        )
    else:
        yield Advice("locks", "fine", "the write lock is available")


def _check_clock(times: TimeFigures) -> Iterator[Advice]:
    behind = times.clock_behind_seconds
    if behind > CLOCK_BEHIND_SECONDS:
        message = f"this machine's clock is {behind:.0f} s behind the store's latest timestamp"
        fix = "correct the clock; until then, leases do not expire and delayed tasks do not start"
        yield Advice("clock", "act", message, fix)
    else:
        yield Advice("clock", "fine", "this machine's clock is not behind the store's")


def overdue_advice(times: TimeFigures) -> Iterator[Advice]:
    """Report each queue's overdue state changes, such as expired leases that have not been ended.

    Also reports whether the reaper, the background job that makes these changes, is keeping up.
    """
    ago = times.reaped_seconds_ago
    last_run = "has never run" if ago is None else f"last ran {int(ago)} s ago"
    overdue = False
    for queue, backlog in times.late.items():
        counts = f"{backlog.expired_leases} expired leases and {backlog.overdue_tasks} overdue tasks"
        message = f"queue {queue} has {counts}; the oldest is {int(backlog.late_seconds)} s late"
        fix = "run `tessera reap`; the next claim from this queue also processes them"
        is_overdue = backlog.late_seconds > REAP_SECONDS_MAX
        overdue = overdue or is_overdue
        yield Advice("late", "act" if is_overdue else "note", message, fix)
    if overdue:
        fix = "start `tessera serve`, which runs the reaper, or run `tessera reap` every minute"
        yield Advice("reaper", "act", f"the reaper {last_run}, and overdue work is waiting", fix)
    else:
        state = "nothing has been overdue for long" if times.late else "nothing is overdue"
        yield Advice("reaper", "fine", f"the reaper {last_run}, and {state}")


def content_advice(tx: Transaction, runtime: Runtime) -> list[Advice]:
    """Report the tasks, queues and API keys that need attention, and an incomplete search index."""
    advice = [*_check_waiting_tasks(tx, runtime), *_check_queues(tx)]
    advice += [
        Advice("keys", "note", key.summary, key_expiry.REMEDY) for key in key_expiry.in_use(tx, runtime)
    ]
    if index.is_backfill_due(tx):
        message = (
            "some records and objects are not fully indexed for search, after an upgrade or a large batch"
        )
        advice.append(
            Advice("nouns", "note", message, "start `tessera serve` or run `tessera reap` to index them")
        )
    return advice


def _check_waiting_tasks(tx: Transaction, runtime: Runtime) -> Iterator[Advice]:
    """Report dead tasks and unanswered questions."""
    groups = failures(tx, runtime, OWNER, AskFailures())
    if dead := sum(group.count for group in groups.failures):
        prefix = "" if groups.next is None else "at least "
        message = f"{prefix}{dead} failed {'task needs' if dead == 1 else 'tasks need'} attention"
        yield Advice(
            "failures",
            "note",
            message,
            "see why with `tessera failures`, then retry with `tessera retry`",
        )
    parks = parked(tx, runtime, OWNER, AskParked())
    if unanswered := len(parks.tasks):
        subject = "task is" if unanswered == 1 else "tasks are"
        message = f"{unanswered}{'+' if parks.more else ''} {subject} waiting for an answer"
        yield Advice("questions", "note", message, "run `tessera answer`, or open /work in the web UI")


def _check_queues(tx: Transaction) -> Iterator[Advice]:
    """Report the queues whose ready tasks do not start because the queue is paused, stalled or at a limit."""
    queues = tx.all("all_queues")
    health = {row.name: row for row in tx.all("health", now=tx.now)}
    stalled_names = waiting.stalled_queues(tx, queues, health)
    for queue in queues:
        name = queue.name
        ready = health[name].queued
        if not ready:
            continue
        tasks = f"{ready} queued {'task' if ready == 1 else 'tasks'}"
        if queue.paused:
            yield Advice(
                "queues",
                "note",
                f"queue {name} is paused, with {tasks}",
                f"run `tessera queues resume {name}`",
            )
            continue
        if name in stalled_names:
            message = f"queue {name} is stalled: it has {tasks}, and no worker has claimed one for "
            fix = "start a worker whose API key covers the kinds and effect classes of these tasks"
            yield Advice("queues", "note", f"{message}{waiting.STALLED_SECONDS // 60} minutes or more", fix)
        if held := waiting.held_back(tx, queue):
            least = "at least " if held == HELD_BACK_COUNTED_MAX and held < ready else ""
            message = f"queue {name} has {tasks}, {least}{held} held back by a limit, a pause or a lock"
            yield Advice("limits", "note", message, f"run `tessera limits show {name}`")


def _size(count: int) -> str:
    return f"{count / (1 << 20):,.1f} MiB"


def _pids(pids: frozenset[int]) -> str:
    return ", ".join(map(str, sorted(pids)))
