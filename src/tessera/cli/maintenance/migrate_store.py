"""The `migrate-store` command, which copies a store to another database engine."""

from __future__ import annotations

import logging
from typing import Any

import click

import tessera
from tessera.cli.common import new_stores, options
from tessera.cli.common.byte_streams import progress
from tessera.core.locations.store_paths import is_file


@click.command("migrate-store")
@click.argument("source", metavar="FROM")
@click.argument("target", metavar="TO")
@click.option("--unsound", is_flag=True, help="Migrate the store even if it fails verification.")
@options.prints
def migrate_store(emit: Any, source: str, target: str, unsound: bool) -> None:
    """Migrate a store between SQLite, PostgreSQL and D1.

    FROM and TO are file paths, postgresql:// URLs or d1:// URLs (Cloudflare D1). Stop every process that uses
    FROM first. The command fails if FROM is in use or TO already contains a store.

    Copies all tasks, results, API keys, documents and events with their original ids, then compares the two
    stores row by row and verifies TO. FROM is not modified. To resume an interrupted migration, run the same
    command again.

    Put the database password in PGPASSWORD or ~/.pgpass.

    \b
    Example:
      tessera migrate-store ./tessera.db postgresql://tessera@db.example.com/tessera
    """
    # Silence psycopg's log messages about lost connections. The command's own error reports them.
    logging.getLogger("psycopg").addHandler(logging.NullHandler())
    try:
        with progress() as on_progress:
            moved = tessera.migrate_store(source, target, unsound=unsound, tell=on_progress)
    except KeyboardInterrupt:
        click.echo("Interrupted. Run the same command again to resume.", err=True)
        raise click.exceptions.Exit(1) from None
    if is_file(target):
        new_stores.report(moved.target)
    emit(moved)
