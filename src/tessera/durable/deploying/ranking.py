"""Enter one process's declarations in the store's record, where the order of arrival gives them their age.

These functions only change a `Ledger` in memory. `queue/declared.py` explains the terms.
"""

from __future__ import annotations

from typing import Final

from tessera.durable.deploying.sources import Code, Source
from tessera.queue.declared import Entry, Ledger, Module, Settings, Value

MODULES_PER_STORE_MAX: Final = 500
VERSIONS_PER_MODULE_MAX: Final = 20
PROGRAMS_MAX: Final = 200
EMPTY: Final = "empty"  # the version of a module that declares nothing


def register(ledger: Ledger, code: Code) -> dict[int, str]:
    """Add `code` to `ledger`. Return the version of each module that it has imported, by number."""
    rollback_rank = ledger.rollbacks.get(code.program, 0)
    entries = {entry.target: entry for entry in ledger.entries}
    imported: dict[int, str] = {}
    ranks = []
    is_outdated = False
    for source, declared in code.declarations.items():
        module = _module_of(ledger, code.app, source)
        version = imported[module.number] = code.versions[source]
        known_rank = module.ranks.get(version)
        rank = module.ranks[version] = max(known_rank or ledger.next_rank(), rollback_rank)
        for target, settings in declared.items():
            if settings is not None:
                entry = entries.setdefault(target, Entry(target))
                _add_value(entry, settings, version)
                _add_owner(entry, module, is_new=rank != known_rank)
            elif target in entries and not entries[target].owners:
                entries[target].owners = [module.number]  # its task function shows where it came from
        ranks.append(rank)
        is_outdated |= version != module.current
    ledger.entries = [entries[target] for target in sorted(entries)]

    if code.program not in ledger.programs:
        _add_program(ledger, code, min(ranks) if is_outdated else ledger.next_rank())
    for module in ledger.modules:
        if module.app == code.app and module.number not in imported and code.has_imported(module):
            imported[module.number] = EMPTY
            _rank_empty(ledger, module, code.program)
    _forget_oldest(ledger, code, imported)
    return imported


def _add_program(ledger: Ledger, code: Code, rank: int) -> None:
    ledger.programs[code.program] = rank
    owners = {number for entry in ledger.entries for number in entry.owners}
    for module in ledger.modules:
        if module.app == code.app and module.number in owners and not code.has_imported(module):
            module.absent_from.append(code.program)


def _rank_empty(ledger: Ledger, module: Module, program: str) -> None:
    """Date a module without declarations by the program that imports it, since it has no version."""
    rank = ledger.programs[program]
    if program in module.absent_from:  # so this is the first time that they appear together
        module.absent_from.remove(program)
        rank = ledger.next_rank()
    module.ranks[EMPTY] = max(rank, module.ranks.get(EMPTY, 0), ledger.rollbacks.get(program, 0))


def _module_of(ledger: Ledger, app: str, source: Source) -> Module:
    """Find or add a module."""
    for module in ledger.modules:
        if module.app == app and source.is_same(module):
            module.name = module.name or source.name
            return module
    ledger.modules.append(Module(ledger.next_rank(), app, source.name, source.path, via=source.via))
    return ledger.modules[-1]


def _add_value(entry: Entry, settings: Settings, version: str) -> None:
    value = next((value for value in entry.values if value.settings == settings), None)
    if value is None:
        entry.values.append(Value(settings, [version]))
    elif version not in value.versions:
        value.versions.append(version)


def _add_owner(entry: Entry, module: Module, *, is_new: bool) -> None:
    """Several modules can share a limit or budget. A task function is in one, so it can only move."""
    is_shared = not entry.target.queue
    if is_shared and module.number not in entry.owners:
        entry.owners.append(module.number)
    if not is_shared and (is_new or not entry.owners):
        entry.owners = [module.number]


def _forget_oldest(ledger: Ledger, code: Code, imported: dict[int, str]) -> None:
    """Bound the size of the record. What is forgotten counts as new if it returns."""
    for program in _oldest(ledger.programs, PROGRAMS_MAX) - {code.program}:
        del ledger.programs[program]
        ledger.rollbacks.pop(program, None)
    for module in ledger.modules:
        module.absent_from = [program for program in module.absent_from if program in ledger.programs]

    versions_before = _versions(ledger)
    for module in (module for module in ledger.modules if module.number in imported):
        for version in _oldest(module.ranks, VERSIONS_PER_MODULE_MAX) - {imported[module.number]}:
            del module.ranks[version]
    owners = {number for entry in ledger.entries for number in entry.owners}
    others = [module for module in ledger.modules if module.number not in imported]
    others.sort(key=lambda module: (module.number in owners, module.ranks[module.current]))
    excess = max(0, len(ledger.modules) - MODULES_PER_STORE_MAX)
    dropped = {module.number for module in others[:excess]}
    ledger.modules = [module for module in ledger.modules if module.number not in dropped]

    forgotten = versions_before - _versions(ledger)
    for entry in ledger.entries:
        entry.owners = [number for number in entry.owners if number not in dropped]
        for value in [value for value in entry.values if forgotten.intersection(value.versions)]:
            value.versions = [version for version in value.versions if version not in forgotten]
            if not value.versions:
                entry.values.remove(value)


def _versions(ledger: Ledger) -> set[str]:
    return {version for module in ledger.modules for version in module.ranks}


def _oldest(ranks: dict[str, int], kept: int) -> set[str]:
    """Return all but the `kept` newest."""
    return set(sorted(ranks, key=ranks.__getitem__)[:-kept])
