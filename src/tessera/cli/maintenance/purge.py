"""The `purge` command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@options.prints
@options.takes_store
def purge(store: Tessera, emit: Any) -> None:
    """Remove what remains of deleted data from a SQLite file.

    The commands that erase data do this themselves, unless they print a warning. The file is rewritten, which
    needs free disk space of twice its size. Other writers wait meanwhile, and get an error after five
    seconds.

    \b
    Example:
      tessera purge
    """
    response = store.purge()
    text = "Purged the file and its log." if response.purged else "Only SQLite files need a purge."
    options.report(emit, response, text)
