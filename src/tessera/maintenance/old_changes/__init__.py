"""Converts the changes that versions up to 0.9 stored, when a store is upgraded or an export is imported.

Those versions stored a change as a *chain* of tasks, linked only by their ids. `chains.py` reads one, and
`conversion.py` writes it as one task with a state. No other code knows the old format.

The conversion needs the queue's own operations, so it follows the migration of the schema, in transactions of
its own. Its progress is stored, and the next process that opens the store continues it.

Why: docs/decisions/backup-and-moving.md#old-changes-are-converted-once
"""

from __future__ import annotations

from tessera.core.runtime import Runtime
from tessera.maintenance.old_changes.conversion import Page
from tessera.queue.state.lineages import has_old_chains
from tessera.storage.port import AsyncEngine, Engine, Transaction


def convert(engine: Engine) -> None:
    """Convert the old changes of a store that has just been opened."""
    while engine.submit(convert_next).result():
        pass


async def convert_on_loop(engine: AsyncEngine) -> None:
    """Convert the old changes of a store that a service has just opened."""
    while await engine.submit(convert_next):
        pass


def convert_next(tx: Transaction, runtime: Runtime) -> bool:
    """Convert the next few changes. Return False if none were left."""
    if not (tx.writable and has_old_chains(tx, runtime)):  # another process may have been faster
        return False
    page = Page(tx)
    page.write()
    runtime.crash_point("migrate.written")
    return bool(page.serials)
