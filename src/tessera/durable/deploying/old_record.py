"""Convert the record in which versions up to 0.9 listed declarations by app instead of by module."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from msgspec import Struct

from tessera.core.errors import Forbidden, ScopeDenied
from tessera.core.names import APP_DECLARATIONS
from tessera.library import Tessera
from tessera.monitoring.declarations import read_record
from tessera.queue.declared import Entry, Ledger, Settings, Target, Value

OLD_RECORD: Final = (APP_DECLARATIONS, "limits-and-schedules")
_RETRIES: Final = "retries"  # a queue's `max_attempts`, raised from `usual` to `needed` for a task's retries


class _Declared(Struct, frozen=True):
    target: Target
    settings: Settings
    is_applied: bool = False


def convert(store: Tessera, ledger: Ledger) -> int | None:
    """Add the old record's targets to `ledger`, without owners, and undo what it did to queues.

    Return the old record's revision if it is now obsolete. The caller must empty it when it saves `ledger`.
    """
    declarations, revision = read_record(store, *OLD_RECORD, list[_Declared])
    if not declarations:
        return None
    is_obsolete = _restore_attempts(store, [each for each in declarations if each.target.form == _RETRIES])
    entries = {entry.target: entry for entry in ledger.entries}
    for declared in declarations:
        if declared.target.form != _RETRIES:
            entry = entries.setdefault(declared.target, Entry(declared.target))
            if all(value.settings != declared.settings for value in entry.values):
                entry.values.append(Value(declared.settings))
            if declared.is_applied and (is_obsolete or entry.applied is None):
                entry.applied = declared.settings
    ledger.entries = [entries[target] for target in sorted(entries)]
    return revision if is_obsolete else None


def _restore_attempts(store: Tessera, raised: list[_Declared]) -> bool:
    """Lower the queues' `max_attempts` again. Return False if the API key does not allow that."""
    current = {queue.name: queue.max_attempts for queue in store.queues()} if raised else {}
    with suppress(Forbidden, ScopeDenied):
        for declared in raised:
            if current.get(declared.target.queue) == declared.settings["needed"]:
                store.define_queue(declared.target.queue, max_attempts=declared.settings["usual"])
        return True
    return False
