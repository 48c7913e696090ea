"""Verify, back up, restore and diagnose a store on Cloudflare D1.

D1 is Cloudflare's hosted SQLite. To verify or back up a store, it is first copied to a local SQLite file.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from functools import partial
from tempfile import TemporaryDirectory

from tessera.claims.ordered_log import OrderedLog
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.core.progress import ProgressCallback
from tessera.core.rows import Numbers
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339_or_none
from tessera.maintenance import health, migrate_store, upgrade_steps
from tessera.maintenance.backup import BaseKeeper, store_restored
from tessera.maintenance.doctor import content_advice, diagnosis, overdue_advice, schema_advice
from tessera.maintenance.migrate_store import rebuild_search_index
from tessera.maintenance.models import Advice, BackedUp, Diagnosis, Epoch, Restored, Verified
from tessera.maintenance.verify import require_sound, verify
from tessera.storage import store_files
from tessera.storage.d1 import transfer
from tessera.storage.d1.database import Database
from tessera.storage.d1.engine import D1Engine
from tessera.storage.d1.migrate import FINISH_MOVE_HINT, MOVE_IN_PROGRESS, read_schema_state
from tessera.storage.d1.transaction import run_query
from tessera.storage.d1.transfer import D1Target
from tessera.storage.port import Transaction
from tessera.storage.sqlite.backup_copy import copy, translate_errors
from tessera.storage.sqlite.migrate import migrations
from tessera.storage.sqlite.readers import query_file
from tessera.storage.sqlite.transfer import SqliteSource, SqliteTarget


class D1Keeper(BaseKeeper):
    """Maintenance operations for an open D1 store."""

    def __init__(self, url: str, engine: D1Engine, runtime: Runtime, log: OrderedLog) -> None:
        super().__init__(engine, log)
        self._url = url
        self._database = engine.database
        self._runtime = runtime

    def verify(self, on_progress: ProgressCallback, roots: Sequence[str] = ()) -> Verified:
        """Check the store's integrity, using a temporary SQLite copy."""
        with TemporaryDirectory(prefix="tessera-verify-") as directory, translate_errors():
            return self._copy_and_verify(
                os.path.join(directory, "copy.db"), on_progress, SqliteTarget.close, roots
            )

    def backup(self, file: str, *, force: bool, unsound: bool, on_progress: ProgressCallback) -> BackedUp:
        """Write a verified SQLite copy of the store to `file`. A failure leaves `file` unchanged.

        The copy shows the store as it was when the copying ended. `force` overwrites an existing file, and
        `unsound` keeps the copy even if it fails verification.
        """
        if not store_files.directory_of(file).is_dir():
            raise InvalidRequest(f"directory {store_files.directory_of(file)} does not exist")
        if not force:
            store_files.require_absent(file)
        with translate_errors(), store_files.partial(file, self._runtime, 0o600) as temporary:
            os.unlink(temporary)  # only the name is needed, because the copy creates the file
            verified = self._copy_and_verify(temporary, on_progress, SqliteTarget.finish)
            require_sound(
                verified, "no backup was made because the store failed verification", unsound=unsound
            )
            numbers: Numbers = query_file(temporary, self._runtime, _numbers)
            size = os.stat(temporary).st_size
            store_files.move_into_place(temporary, file, replace=force)
        return BackedUp(file, size, numbers.last_seq, rfc3339_or_none(numbers.last_event_at), verified)

    def _copy_and_verify(
        self,
        file: str,
        on_progress: ProgressCallback,
        finish: Callable[[SqliteTarget], None],
        roots: Sequence[str] = (),
    ) -> Verified:
        """Copy the store to a new SQLite file and verify the copy."""
        with closing(SqliteTarget(file, self._runtime)) as target:
            target.begin(self._url)
            transfer.copy_to_file(self._database, target, on_progress)
            rebuild_search_index(target)
            verified: Verified = target.read(verify, on_progress, roots)
            finish(target)
        return verified


def restore(
    file: str, url: str, runtime: Runtime, *, unsound: bool, on_progress: ProgressCallback
) -> Restored:
    """Restore a backup into an empty D1 database, and invalidate all earlier leases and fencing tokens."""
    if not os.path.isfile(file):
        raise NotFound(f"backup file {file} does not exist")
    with translate_errors(), store_files.partial(file, runtime, 0o600) as temporary:
        copy(file, temporary, on_progress)
        with closing(SqliteSource(temporary, runtime)) as source, closing(D1Target(url, runtime)) as target:
            migrate_store.move(source, target, runtime, unsound=unsound, on_progress=on_progress)
    with closing(D1Engine(url, runtime)) as engine:
        # The database was empty, so there are no used numbers or revoked keys to carry over.
        epoch: Epoch = engine.submit(store_restored, 0, "[]").result()
    return Restored(engine.database.shown, file, replaced=False, moved_aside=None, epoch=epoch)


def doctor(url: str, runtime: Runtime) -> Diagnosis:
    """Check a D1 store's connection, schema and queues. Changes nothing."""
    database = Database(url, runtime)
    try:
        version, is_partial = read_schema_state(database)
        known = len(migrations())
        advice = list(_check_schema(version, known, is_partial))
        times = None
        if all(item.level == "fine" for item in advice):
            times = run_query(database, health.time_figures)
            advice += [*overdue_advice(times), *run_query(database, content_advice)]
        if version is not None and version <= known and not is_partial:
            query = partial(run_query, database, upgrade_steps.rows_of)
            backup = "with `tessera backup FILE` of the older version"
            advice += upgrade_steps.of_store(upgrade_steps.StoreFacts(version, known, query, backup))
    except TesseraError as error:
        fix = "check the URL, TESSERA_D1_SECRET and `wrangler tail`, or choose another store with --store"
        advice = [Advice("database", "act", str(error), fix)]
        times = None
    finally:
        database.close()
    return diagnosis(database.shown, advice, times)


def _check_schema(version: int | None, known: int, is_partial: bool) -> Iterator[Advice]:
    yield Advice("database", "fine", "D1 is reachable")
    if version is not None and version <= known and is_partial:
        yield Advice("store", "act", MOVE_IN_PROGRESS, FINISH_MOVE_HINT)
    else:
        yield schema_advice(version, known)


def _numbers(tx: Transaction, _runtime: Runtime) -> Numbers:
    return tx.one("numbers")
