"""Back up, restore and verify a whole store.

These operations can take a long time, so they report progress by calling `on_progress(step, done, total)`.

After a backup is made, the original store keeps issuing fencing tokens, cursors, event numbers and result
numbers. A restored store does not know these numbers, but must not reuse them. A restore therefore moves
every counter to a new starting point, the *epoch*, which is past the current Unix time in microseconds. That
value grows far faster than a store issues numbers, so the counters end up above every earlier number, even if
the same backup was already restored once.

Why: docs/decisions/backup-and-moving.md#a-restore-starts-a-new-epoch
"""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import NoReturn

from msgspec.structs import replace

from tessera.access import sign_in
from tessera.access.grants import OWNER
from tessera.claims.audit import verify_topics
from tessera.claims.local_log import LOCAL
from tessera.claims.models import MadeTopic, TopicsVerified
from tessera.claims.ordered_log import OrderedLog
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.core.names import EVENT_NUMBER
from tessera.core.progress import ProgressCallback, ignore_progress
from tessera.core.rows import Numbers
from tessera.core.runtime import Runtime
from tessera.core.settings import log_from_environ
from tessera.core.states import LEASED
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.maintenance.models import BackedUp, Epoch, Restored, Verified
from tessera.maintenance.rows import RestoreSizes
from tessera.maintenance.verify import repair_budgets, require_sound, verify
from tessera.queue.rows import TaskRow
from tessera.queue.state import stored_jobs, tasks, transitions
from tessera.storage import store_files
from tessera.storage.operations import run_steps
from tessera.storage.port import Engine, Transaction
from tessera.storage.sqlite import backup_copy
from tessera.storage.sqlite.migrate import newest_version
from tessera.storage.sqlite.readers import query_file
from tessera.storage.sqlite.thread_engine import DirectEngine


class BaseKeeper:
    """Maintenance operations that work the same way on every database engine."""

    def __init__(self, engine: Engine, log: OrderedLog = LOCAL) -> None:
        self._engine = engine
        self._log = log

    def verify(self, on_progress: ProgressCallback, roots: Sequence[str] = ()) -> Verified:
        """Check the store's integrity."""
        return self._engine.read(verify, on_progress, roots)

    def repair_budgets(self) -> list[str]:
        """Correct the budgets whose totals differ from their recorded costs, and return their ids."""
        return repair_budgets(self._engine)

    def new_epoch(self) -> Epoch:
        """Invalidate all leases and fencing tokens issued so far, as is needed after a restore."""
        # There is no replaced store to take used numbers or revoked keys from.
        return self._engine.submit(store_restored, 0, "[]").result()

    def make_topic(self) -> MadeTopic:
        """Create a topic: an ordered message log that workers can post claims to.

        The order of the messages decides which worker gets a task. Anyone who can read the log can verify
        that decision.
        """
        return MadeTopic(run_steps(self._log.make_topic(), self._engine, OWNER))

    def verify_topics(
        self, topic_id: str | None, mirror: str | None, on_progress: ProgressCallback
    ) -> TopicsVerified:
        """Replay a topic (an ordered log of claims) to check that each task went to the right worker.

        Args:
            topic_id: The topic to check, or None for all topics.
            mirror: The URL of a Hedera mirror node (the read API of that public ledger) to fetch the log
                from. Default: the store's configured log.
        """
        if mirror is None:
            return run_steps(verify_topics(topic_id, self._log, on_progress), self._engine, OWNER)
        from tessera.claims.hedera_mirror import MirrorLog  # not needed for the built-in log

        with closing(MirrorLog(mirror, log_from_environ(os.environ).hedera_account)) as log:
            return run_steps(verify_topics(topic_id, log, on_progress), self._engine, OWNER)


class Keeper(BaseKeeper):
    """Maintenance operations for an open SQLite store."""

    def __init__(self, path: str, engine: Engine, runtime: Runtime, log: OrderedLog = LOCAL) -> None:
        super().__init__(engine, log)
        self._path = path
        self._runtime = runtime

    def backup(self, file: str, *, force: bool, unsound: bool, on_progress: ProgressCallback) -> BackedUp:
        """Write a verified copy of the store to `file`.

        `force` overwrites an existing file, and `unsound` keeps the copy even if it fails verification.
        """
        return backup(self._path, file, self._runtime, force=force, unsound=unsound, on_progress=on_progress)


class DatabaseKeeper(BaseKeeper):
    """Maintenance operations for an open PostgreSQL store."""

    def backup(self, file: str, *, force: bool, unsound: bool, on_progress: ProgressCallback) -> NoReturn:
        """Always raise `InvalidRequest`: a PostgreSQL store must be backed up with PostgreSQL's tools."""
        raise InvalidRequest(
            "use PostgreSQL's own tools to back up this store: `pg_dump --format=custom` for a snapshot, or "
            "`pg_basebackup` with WAL archiving for point-in-time recovery"
        )


def backup(
    path: str,
    file: str,
    runtime: Runtime,
    *,
    force: bool = False,
    unsound: bool = False,
    on_progress: ProgressCallback = ignore_progress,
) -> BackedUp:
    """Write a snapshot of the store at `path` to `file`. The store may be in use.

    The snapshot is written to a temporary file, synced, verified and then renamed, so a failure leaves `file`
    unchanged. It has the store's format, so the version that wrote the store can restore it.

    Raises:
        InvalidRequest: `file` is the store itself, `file` has a SQLite -wal, -shm or -journal file next to
            it, or `file` exists and `force` is false.
        Unavailable: The write failed, or the snapshot failed verification and `unsound` is false.
    """
    _check_backup_paths(path, file, force)
    with backup_copy.translate_errors(), store_files.partial(file, runtime, 0o600) as temporary:
        backup_copy.copy(path, temporary, on_progress)
        runtime.crash_point("backup.copied")
        store_files.sync(temporary)
        verified, numbers = _verify_snapshot(temporary, runtime, on_progress)
        require_sound(verified, "no backup was made because the store failed verification", unsound=unsound)
        size = os.stat(temporary).st_size
        runtime.crash_point("backup.checked")
        store_files.move_into_place(temporary, file, replace=force)
        runtime.crash_point("backup.placed")
    return BackedUp(file, size, numbers.last_seq, rfc3339_or_none(numbers.last_event_at), verified)


def restore(
    path: str,
    file: str,
    runtime: Runtime,
    *,
    force: bool = False,
    unsound: bool = False,
    on_progress: ProgressCallback = ignore_progress,
) -> Restored:
    """Restore the backup `file` as the store at `path`.

    The backup is copied, and the copy is upgraded and verified. All leases and fencing tokens issued earlier
    are invalidated. Finally, the copy atomically replaces the store.

    Fails if the store is in use, if the store exists and `force` is false, or if the backup fails
    verification and `unsound` is false.
    """
    _check_restore_paths(path, file, force)
    with (
        backup_copy.translate_errors(),
        backup_copy.target(path) as target,
        store_files.partial(path, runtime, store_files.mode_of(path)) as temporary,
    ):
        with backup_copy.reading(file):
            backup_copy.copy(file, temporary, on_progress)
            runtime.crash_point("restore.copied")
            epoch = _begin_epoch(temporary, runtime, target.previous, unsound, on_progress)
        store_files.sync(temporary)
        runtime.crash_point("restore.synced")
        replaced = os.path.lexists(path)
        target.put(temporary, runtime.crash_point)
    return Restored(path, file, replaced, target.moved_aside, epoch)


def _begin_epoch(
    temporary: str,
    runtime: Runtime,
    previous: backup_copy.PreviousState,
    unsound: bool,
    on_progress: ProgressCallback,
) -> Epoch:
    """Verify the restored store in the file `temporary`, then invalidate all earlier leases in it.

    Fencing tokens jump ahead to a new starting number, the epoch, so that writes with old tokens are
    rejected.
    """

    def now_us() -> int:
        return max(runtime.now_us(), previous.last_instant)

    with closing(DirectEngine(temporary, dataclasses.replace(runtime, now_us=now_us))) as engine:
        verified: Verified = engine.read(verify, on_progress)
        require_sound(
            verified, "nothing was restored because the backup failed verification", unsound=unsound
        )
        return engine.submit(store_restored, previous.highest, previous.revoked).result()


def has_older_format(path: str, runtime: Runtime) -> bool:
    """Return True if `path` is a store that opening would upgrade."""
    with suppress(TesseraError):  # opening it reports the problem
        version = query_file(path, runtime, lambda tx, _: tx.one("schema_of_store").value)
        return version is not None and version < newest_version()
    return False


def _verify_snapshot(path: str, runtime: Runtime, on_progress: ProgressCallback) -> tuple[Verified, Numbers]:
    """Verify a snapshot without changing it. The checks need the current format, and so may need a copy."""
    if not has_older_format(path, runtime):
        return query_file(path, runtime, _verify_copy, on_progress)
    with store_files.partial(path, runtime, 0o600) as upgraded:
        backup_copy.copy(path, upgraded, on_progress)
        with closing(DirectEngine(upgraded, runtime)) as engine:
            return engine.read(_verify_copy, on_progress)


def _verify_copy(
    tx: Transaction, runtime: Runtime, on_progress: ProgressCallback
) -> tuple[Verified, Numbers]:
    return verify(tx, runtime, on_progress), tx.one("numbers")


def _check_backup_paths(path: str, file: str, force: bool) -> None:
    store_files.existing(path)
    _check_destination(file)
    if any(store_files.same(path + suffix, file) for suffix in ("", *store_files.SIDECARS)):
        raise InvalidRequest("cannot back up a store onto itself: choose another file")
    if not force:
        store_files.require_absent(file)
    if any(os.path.lexists(file + suffix) for suffix in store_files.SIDECARS):
        raise InvalidRequest(
            f"cannot overwrite {file}: it has a -wal, -shm or -journal file next to it, which suggests "
            "that it is being used as a store; choose another file"
        )


def _check_restore_paths(path: str, file: str, force: bool) -> None:
    if not os.path.exists(file):
        raise NotFound(f"backup file {file} does not exist")
    if os.path.isdir(file):
        raise InvalidRequest(f"{file} is a directory: specify the backup file")
    _check_destination(path)
    if store_files.same(path, file):
        raise InvalidRequest("cannot restore a store from itself: specify the backup file")
    if not force:
        store_files.require_absent(path)


def _check_destination(file: str) -> None:
    if "\0" in file:
        raise InvalidRequest("a file name cannot contain a NUL character")
    if os.path.isdir(file):
        raise InvalidRequest(f"{file} is a directory: specify a file")
    if os.path.exists(file) and not os.path.isfile(file):
        raise InvalidRequest(f"{file} is a device, a pipe or a socket: specify a regular file")
    if not store_files.directory_of(file).is_dir():
        raise InvalidRequest(f"directory {store_files.directory_of(file)} does not exist")


def store_restored(tx: Transaction, runtime: Runtime, at_least: int, revoked: str) -> Epoch:
    """Invalidate a restored store's leases and fencing tokens, and record the restore as an event.

    Leases are released without counting a failure. Unused approvals for issuing API keys expire. Fencing
    tokens, feed cursors and event numbers skip ahead, so that no earlier value is reused.

    Args:
        tx: A transaction on the restored store.
        runtime: The clock and test hooks.
        at_least: The highest token or sequence number known to be used before the restore, or 0.
        revoked: A JSON array of the ids of API keys that must stay revoked after the restore.
    """
    numbers: Numbers = tx.one("numbers")
    sizes: RestoreSizes = tx.one("restore_sizes", revoked=revoked, now=tx.now)
    leased: list[TaskRow] = tx.all("leased_tasks")
    running = stored_jobs.running(tx, [task.serial for task in leased])
    epoch = 1 + max(tx.now, numbers.highest, at_least)
    runtime.crash_point("restore.read")

    event_data = {"epoch": epoch, "last_seq": numbers.last_seq, "leases_ended": len(leased)}
    tx.write(
        "append_event_numbered",
        seq=epoch,
        at=tx.now,
        type=EVENT_NUMBER["store_restored"],
        data=json_text(event_data),
    )
    tx.write("set_meta", name="epoch", value=epoch)
    _end_leases(tx, leased, epoch, running)
    if sizes.unfinished > len(leased):
        tx.write("raise_tokens", epoch=epoch)
    if sizes.feeds:
        tx.write("raise_feeds", epoch=epoch)
    if sizes.keys:
        tx.write("revoke_keys", revoked=revoked, now=tx.now)
    if sizes.approvals:
        tx.write("end_approvals", now=tx.now)
    sign_in.end_all_sessions(tx)  # their users may have signed out after the backup
    runtime.crash_point("restore.written")
    return Epoch(
        epoch=epoch,
        restored_at=rfc3339(tx.now),
        last_event_at=rfc3339_or_none(numbers.last_event_at),
        leases_ended=len(leased),
        tokens_raised=sizes.unfinished,
        keys_revoked=sizes.keys,
        approvals_ended=sizes.approvals,
    )


def _end_leases(tx: Transaction, leased: list[TaskRow], epoch: int, running: dict[int, int]) -> None:
    """Release every lease in a restored store, since its worker may have finished or gone long ago.

    Each task's fencing token becomes `epoch`, which is above all earlier tokens. The tasks' LLM calls are
    asked to stop. `running` counts those calls by task row number.
    """
    if not leased:
        return
    assert all(task.state == LEASED for task in leased)
    after = [replace(transitions.released(task, tx.now, 0), fencing_token=epoch) for task in leased]
    tasks.move_all(tx, leased, after, "released", [None] * len(leased), restored=True)
    stored_jobs.request_stop(tx, running, {task.serial: task for task in leased}, None)
