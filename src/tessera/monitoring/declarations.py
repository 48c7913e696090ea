"""Compare a store's declared limits, budgets and schedules with the code that its workers run.

`queue/declared.py` explains the record and its terms. An *orphan* is a target that is still in the store,
although no running worker declares it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from tessera import models
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.queue.declared import (
    BUDGET,
    LIMIT,
    RECORD,
    SCHEDULE,
    SHARED_LIMIT,
    Entry,
    Ledger,
    Settings,
    Target,
    rollback_command,
)

if TYPE_CHECKING:
    from tessera.library import Tessera

BUDGETS_CHECKED_MAX: Final = 100  # for orphans; each costs a request


class Mismatch(NamedTuple):
    """A difference between the store and the running code, and the command that removes it."""

    summary: str
    command: str
    queue: str | None


def mismatches(store: Tessera) -> list[Mismatch]:
    """Find orphans, and the settings that remain from newer code after a rollback.

    The list is empty unless the API key may read records and manage all queues.
    """
    with suppress(Forbidden, ScopeDenied):
        ledger, _ = read_ledger(store)
        if ledger.entries:
            store.shared_limits(limit=1)  # any other key may not see all workers
            running = store.agents_and_workers().workers or []
            return [*_orphans(store, ledger, running), *_rolled_back(ledger, running)]
    return []


def _orphans(store: Tessera, ledger: Ledger, running: list[models.RunningWorker]) -> Iterator[Mismatch]:
    versions = versions_of(running)
    undeclared = [entry for entry in ledger.entries if not entry.is_declared_by(versions)]
    if not running:  # the limits of an app that is merely stopped have nothing to limit
        undeclared = [each for each in undeclared if each.target.form == SCHEDULE or ledger.is_retired(each)]
    budgets = [entry.target for entry in undeclared if entry.target.form == BUDGET]
    checked = {entry.target for entry in undeclared} - set(budgets[:-BUDGETS_CHECKED_MAX])
    stored = read_targets(store, checked)
    for entry in undeclared:
        if entry.target in stored:
            yield Mismatch(_describe(ledger, entry), entry.target.remove_command, entry.target.queue or None)


def _describe(ledger: Ledger, entry: Entry) -> str:
    problem = f"no running worker declares {entry.target}"
    if ledger.is_retired(entry):
        return f"{problem}. If it is obsolete, remove it"
    module = ledger.owners(entry)[-1]
    return f"{problem}. Start the newest version of {module.name or module.path}, or remove it"


def _rolled_back(ledger: Ledger, running: list[models.RunningWorker]) -> Iterator[Mismatch]:
    """Yield the running programs whose settings are overruled by code that no longer runs."""
    versions = versions_of(running)
    overruled: dict[str, Target] = {}  # by program
    for entry in ledger.entries:
        newest = ledger.newest_value(entry)
        if newest is None or not versions.isdisjoint(newest.versions):
            continue
        for worker in running:
            if entry.is_declared_by(worker.versions or ()):
                for program in ledger.programs.keys() & set(worker.versions or ()):
                    overruled.setdefault(program, entry.target)
    for program, target in sorted(overruled.items()):
        summary = f"{target} has the settings of newer code than any worker runs. After a rollback, reset it"
        yield Mismatch(summary, rollback_command(program), target.queue or None)


def versions_of(running: Collection[models.RunningWorker]) -> set[str]:
    """Return the versions and programs that these workers run."""
    return {version for worker in running for version in worker.versions or ()}


def read_ledger(store: Tessera) -> tuple[Ledger, int | None]:
    """Return the record of declarations and its revision. A missing or invalid record counts as empty."""
    value, revision = read_record(store, *RECORD, Ledger)
    return value or Ledger(), revision


def read_record(store: Tessera, record_store: str, key: str, type: Any) -> tuple[Any, int | None]:
    """Return a record's value as `type`, or None if it is missing or invalid, and its revision."""
    revision = None
    with suppress(NotFound, msgspec.ValidationError):  # the next write repairs a record edited by hand
        record = store.get_record(record_store, key)
        revision = record.version
        return msgspec.convert(record.value, type), revision
    return None, revision


def read_targets(store: Tessera, targets: Collection[Target]) -> dict[Target, Settings]:
    """Return the settings of those `targets` that are in the store and that the API key can see."""
    found: dict[Target, Settings] = {}
    if any(target.form == SCHEDULE for target in targets):
        for schedule in store.schedules():
            task: Any = schedule.task  # the library has decoded it
            times = {name: getattr(schedule, name) for name in ("cron", "timezone", "every_seconds")}
            found[Target(SCHEDULE, schedule.name, task["queue"])] = {"task": task, **times}
    for queue in sorted({target.queue for target in targets if target.form == LIMIT}):
        with suppress(NotFound, Forbidden):
            for limit in store.limits(queue, limit=1).limits:
                found[Target(LIMIT, limit.kind or "", queue)] = limit_settings(limit)
    for target in sorted(targets):
        if target.form == BUDGET:
            for rule in store.budgets(*target.name.split("=", 1)).rules:
                found[target] = {"usd": rule.usd, "tokens": rule.tokens, "per": rule.per}
        elif target.form == SHARED_LIMIT:
            for shared in store.shared_limits(target.name).limits:
                found[Target(SHARED_LIMIT, shared.resource)] = limit_settings(shared)
    return {target: found[target] for target in targets if target in found}


def limit_settings(limit: Any) -> Settings:
    """Return the settings of a stored or declared limit. Only a shared one can have `tokens_per_minute`."""
    settings = {"at_once": limit.at_once, "per_minute": limit.per_minute}
    tokens = getattr(limit, "tokens_per_minute", None)
    return {**settings, "tokens_per_minute": tokens} if tokens else settings
