"""Bring a store's limits, budgets and schedules in line with the code of one process.

The rules:

- What the code declares and the store lacks is created, however old the code is.
- Settings are changed only by the newest code that declares them. A limit or budget that was changed by hand
  stays until its declaration changes.
- A target is removed only by the newest version of a module that has declared it, and only once no module's
  current version and no running worker declares it.

Processes do this concurrently, without a lock. Each writes the store's record after a change, and starts
again if another has written it first. Running workers look again whenever the record has changed, so one that
lost a race is corrected. `queue/declared.py` explains the terms.

Why: docs/decisions/applications.md#absence-is-not-deletion
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Final

import msgspec

from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError, VersionConflict
from tessera.core.loggers import get_logger
from tessera.durable.deploying import old_record, ranking, targets
from tessera.durable.deploying.sources import Code
from tessera.durable.deploying.store_setup import AdminCommands
from tessera.library import Tessera
from tessera.monitoring.declarations import read_ledger, read_targets, versions_of
from tessera.queue.declared import RECORD, SCHEDULE, Entry, Ledger, Settings, Target, rollback_command

# A process that started at the same time may act on what it read before this one had written the record.
FIRST_CHECKS: Final = 2

log = get_logger("tessera")


class Deployment:
    """One process's declarations in one store."""

    def __init__(self, store: Tessera, code: Code, served: Collection[str]) -> None:
        """`served` names the queues from which this process will run tasks."""
        self._store = store
        self._code = code
        self._served = served
        self._commands = AdminCommands()
        self._written: dict[Target, Settings] = {}  # and not yet in the record
        self._removed: dict[Target, Settings] = {}
        self._warned: set[str] = set()
        self._has_record = True  # the API key may read it
        self._revision: int | None = None  # of the record, when this process last acted on it
        self._is_unsettled = False  # what happens next depends on which workers are running
        self._is_outdated = False
        self._checks = 0

    @property
    def versions(self) -> list[str]:
        """What a worker announces. It is empty if there is nothing to keep in line."""
        code = self._code
        if not (code.wanted or self._is_unsettled or self._is_outdated):
            return []
        declaring = [source for source, declared in code.declarations.items() if any(declared.values())]
        return [code.program, *sorted({code.versions[source] for source in declaring})]

    def apply(self, commands: AdminCommands, *, is_worker: bool, rollback: bool = False) -> None:
        """Create, change and remove targets.

        Args:
            commands: What an admin must already do for the app's queues.
            is_worker: False if a person has asked for this, rather than started a worker.
            rollback: Make this code the newest.

        Raises:
            NotFound: This process needs something that does not exist, and the API key may not create it. A
                setting that is merely outdated causes only a warning.
        """
        self._commands = commands
        try:
            self._converge(rollback)
        except (Forbidden, ScopeDenied):
            if rollback:
                raise
            self._has_record = False
            self._apply_without_record(may_change=not is_worker)
        if commands.missing:
            raise NotFound(commands.advice("the store is not set up for this app"))
        if commands.outdated:
            self._warn(commands.advice("the store's settings differ from the app's"))

    def check(self) -> None:
        """Act again if another process may have changed something. A running worker calls this regularly."""
        if not self._has_record:
            return
        with suppress(TesseraError):  # the worker's claims report such errors
            is_due = self._is_unsettled or self._checks < FIRST_CHECKS
            if is_due or read_ledger(self._store)[1] != self._revision:
                self._converge(rollback=False)
                self._checks += 1

    def _converge(self, rollback: bool) -> None:
        """Register the code and act on the record, until no other process has come in between."""
        self._removed.clear()
        while True:
            with suppress(VersionConflict):
                ledger, imported = self._register(rollback)
                rollback = False
                before = msgspec.to_builtins(ledger)
                removals = len(self._removed)
                self._act(ledger, imported)
                has_removed = len(self._removed) > removals
                if has_removed or self._written or msgspec.to_builtins(ledger) != before:
                    written = self._store.put_record(*RECORD, msgspec.to_builtins(ledger), self._revision)
                    self._revision = written.version
                self._written.clear()
                if not has_removed:  # otherwise see whether a worker has started to need it meanwhile
                    return

    def _register(self, rollback: bool) -> tuple[Ledger, dict[int, str]]:
        """Save the code's versions before any target, so that a crash cannot leave one without an owner."""
        ledger, revision = read_ledger(self._store)
        before = msgspec.to_builtins(ledger)
        old_revision = old_record.convert(self._store, ledger)
        if rollback:
            ledger.roll_back(self._code.program)
        imported = ranking.register(ledger, self._code)
        if old_revision is not None or msgspec.to_builtins(ledger) != before:
            writes = [(*RECORD, msgspec.to_builtins(ledger), revision)]
            if old_revision is not None:
                writes.append((*old_record.OLD_RECORD, [], old_revision))
            fields = ("store", "key", "value", "expected_version")
            saved = self._store.put_records(dict(zip(fields, write, strict=True)) for write in writes)
            revision = saved[0].version
        self._revision = revision
        return ledger, imported

    def _act(self, ledger: Ledger, imported: dict[int, str]) -> None:
        """Change the store, and note the changes in `ledger`. `imported` is what `register` returns."""
        own = []
        lacking = []  # this code does not declare them, but a module that it has imported once did
        for entry in ledger.entries:
            if entry.target in self._code.wanted:
                own.append(entry)
            elif imported.keys() & entry.owners or entry.target in self._removed:
                lacking.append(entry)
        stored = read_targets(self._store, {entry.target for entry in own + lacking})
        self._is_unsettled = any(map(ledger.is_retired, own))
        overruled = [entry for entry in own if not self._define(ledger, entry, stored.get(entry.target))]

        running = versions_of(self._store.agents_and_workers().workers or []) if lacking else set()
        for entry in lacking:
            self._drop(ledger, entry, stored.get(entry.target), imported, running)
            if entry.target in stored and _is_from_newer_version(ledger, entry, imported):
                overruled.append(entry)
        self._is_outdated = bool(overruled)
        if overruled:
            kept = ", ".join(str(entry.target) for entry in overruled)
            self._warn(
                f"Kept {kept} as declared by newer code. If you have reverted or rolled back to this code, "
                f"run: {rollback_command(self._code.program)}"
            )

    def _drop(
        self,
        ledger: Ledger,
        entry: Entry,
        current: Settings | None,
        imported: dict[int, str],
        running: set[str],
    ) -> None:
        """Remove a target that this code lacks, if the rules allow that."""
        is_retired = ledger.is_retired(entry)
        is_newest = any(imported.get(module.number) == module.current for module in ledger.owners(entry))
        if is_retired and not entry.is_declared_by(running):
            if is_newest:
                self._remove(ledger, entry, current)
            return
        self._is_unsettled |= is_retired and is_newest  # until the worker that declares it has stopped
        if current is None and entry.target in self._removed:  # by this process, a moment too late
            targets.define(self._store, entry.target, self._removed[entry.target], None)

    def _define(self, ledger: Ledger, entry: Entry, current: Settings | None) -> bool:
        """Apply one of the code's declarations. Return False if newer code has overruled it."""
        target = entry.target
        settings = self._code.wanted[target]
        if targets.are_same(current, settings):
            entry.applied = settings
            return True
        newest = ledger.newest_value(entry)
        if current is not None and newest is not None and newest.settings != settings:
            return False
        if current is not None and entry.applied == settings and target.form != SCHEDULE:
            command = targets.define_command(target, settings, current)
            self._warn(
                f"Kept {target}, which was changed by hand. To restore the declared limit, run: {command}"
            )
        elif self._write(target, current):
            entry.applied = self._written[target] = settings
        return True

    def _write(self, target: Target, current: Settings | None) -> bool:
        """Give a target its declared settings. Without permission, note the command and return False."""
        try:
            targets.define(self._store, target, self._code.wanted[target], current)
        except (Forbidden, ScopeDenied, NotFound):  # its queue may be missing for the same reason
            self._ask_admin(target, current)
            return False
        if current is not None:
            log.warning("Changed %s to what the app declares.", target)
        return True

    def _ask_admin(self, target: Target, current: Settings | None) -> None:
        if target.queue in ("", *self._served):
            command = targets.define_command(target, self._code.wanted[target], current)
            self._commands.add(command, exists=current is not None)

    def _remove(self, ledger: Ledger, entry: Entry, current: Settings | None) -> None:
        """Remove a retired target. Its entry stays until a later look finds it gone."""
        target = entry.target
        declared = [entry.applied, *(value.settings for value in entry.values)]
        if current is None:
            ledger.entries.remove(entry)
        elif not any(targets.are_same(current, settings) for settings in declared):
            ledger.entries.remove(entry)
            self._warn_of(target, "the app no longer declares it. It is kept because it was changed by hand")
        else:
            try:
                targets.remove(self._store, target)
            except (Forbidden, ScopeDenied):
                self._commands.add(target.remove_command, exists=True)
                return
            self._is_unsettled |= target in self._removed  # another process has created it again
            self._removed[target] = current
            log.warning("Removed %s, which the app no longer declares.", target)

    def _apply_without_record(self, *, may_change: bool) -> None:
        """Create what is missing, with an API key that cannot find out whether this code is the newest."""
        known = {target for declared in self._code.declarations.values() for target in declared}
        stored = read_targets(self._store, known)
        for target, settings in self._code.wanted.items():
            current = stored.get(target)
            if targets.are_same(current, settings):
                continue
            if current is None or may_change:
                self._write(target, current)
            else:
                self._ask_admin(target, current)
        for target in sorted(stored.keys() - self._code.wanted.keys()):
            self._warn_of(target, "the app does not declare it")

    def _warn_of(self, target: Target, remark: str) -> None:
        self._warn(f"The store has {target}, but {remark}. If it is obsolete, run: {target.remove_command}")

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            log.warning("%s", text)


def _is_from_newer_version(ledger: Ledger, entry: Entry, imported: dict[int, str]) -> bool:
    """Return True if a target is declared by a module that this process has imported, in another version."""
    return entry.is_declared_by(
        {module.current for module in ledger.owners(entry) if module.number in imported}
    )
