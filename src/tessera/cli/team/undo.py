"""`tessera undo`: restore the user's files from the copies that Tessera has kept."""

from __future__ import annotations

import os
from pathlib import Path

import click

from tessera.core.text.safe_text import visible


@click.command()
@click.argument("copies", type=click.Path(path_type=Path))
def undo(copies: Path) -> None:
    """Take a change out of your uncommitted files.

    COPIES is the directory in which Tessera has kept your originals. The result of a change to uncommitted
    work has the whole command, and so does set-up if its run of the check has changed your files.

    A file that you have not edited since gets its original bytes and mode. In any other, only the change is
    reversed. If that would lose an edit, no file is touched. The copies are kept for 30 days.

    \b
    Example:
      tessera undo .git/tessera/applied/3f9c2a61b07e
    """
    from tessera.core.runtime import real_runtime
    from tessera.repository.git import checkout_undo
    from tessera.repository.git.checkout_copies import Copies
    from tessera.repository.git.checkout_files import listed

    names = checkout_undo.undo(Copies(copies.absolute()), real_runtime())
    shown = visible(os.fsencode(listed(names)).decode(errors="replace"))
    click.echo(f"Undone in {shown}." if names else "The change is already undone.")
