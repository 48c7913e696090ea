"""`tessera rollback`: make an older version of an app's limits, budgets and schedules the current one."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@click.argument("version")
@options.prints
@options.takes_store
def rollback(store: Tessera, emit: Any, version: str) -> None:
    """Let an app's older code set its limits, budgets and schedules again.

    A worker does not undo what newer code has declared. After you have rolled back a deployment or reverted a
    commit, the worker's log therefore shows this command with the VERSION of its code.

    Running workers apply the change within 20 seconds, and others when they start. Your code and your tasks
    are not changed.

    \b
    Example:
      tessera rollback 3f9c2a61d07e
    """
    import msgspec

    from tessera.core.errors import NotFound, VersionConflict
    from tessera.monitoring.declarations import read_ledger
    from tessera.queue.declared import RECORD

    while True:
        ledger, revision = read_ledger(store)
        if version not in ledger.programs:
            raise NotFound(
                f"no app has run version {version} in this store: start a worker with the older code, and "
                "copy the command from its log"
            )
        ledger.roll_back(version)
        with suppress(VersionConflict):  # a worker is starting
            store.put_record(*RECORD, msgspec.to_builtins(ledger), revision)
            break
    text = f"Version {version} is now the newest. Its workers apply it within 20 s, or when they start."
    options.report(emit, {"version": version}, text)
