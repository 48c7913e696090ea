"""Converts the changes that versions up to 0.9 stored, when a store is upgraded or an export is imported.

Those versions stored a change as a *chain* of tasks, linked only by their ids. `chains.py` reads one, and
`conversion.py` writes it as one task with a state. No other code knows the old format.

The conversion needs the queue's own operations, so it follows the migration of the schema, in transactions of
its own. Its progress is stored, and whoever opens the store continues it.

Why: docs/decisions/backup-and-moving.md#old-changes-are-converted-once
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.storage.port import AsyncEngine, Engine, Transaction


def convert(engine: Engine) -> None:
    """Convert the old changes of a store that has just been opened, if it has any."""
    has_more = engine.read(are_pending)
    while has_more:
        has_more = engine.submit(convert_next).result()


async def convert_on_loop(engine: AsyncEngine) -> None:
    """Convert the old changes of a store that a service has just opened, if it has any."""
    has_more = await engine.read(are_pending)
    while has_more:
        has_more = await engine.submit(convert_next)


def are_pending(tx: Transaction, runtime: Runtime) -> bool:
    """Return True if the conversion is unfinished, or a team of 0.9 has added a landing since it ended."""
    return bool(tx.one("has_old_changes").value)


def convert_next(tx: Transaction, runtime: Runtime) -> bool:
    """Convert the next few changes. Return False if none were left."""
    from tessera.maintenance.old_changes import conversion  # deferred: few stores need it, and only once

    if not (tx.writable and are_pending(tx, runtime)):  # another process may have been faster
        return False
    page = conversion.Page(tx)
    page.write()
    runtime.crash_point("migrate.written")
    return bool(page.serials)
