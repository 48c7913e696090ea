"""Edit an agent's configuration file after showing a diff and asking for confirmation.

`emit(document, text)` is the running command's output function: it prints the document with `--json`, and
otherwise the text.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

import click

from tessera.core.documents import agent_files
from tessera.core.errors import InvalidRequest

_NOTHING: Final = ("", "{}\n")  # all that remains of a file that held only Tessera's entries


def change(path: Path, after: str, *, yes: bool, emit: Any, note: str = "") -> None:
    """Replace the content of the file at `path` with `after`.

    Show the diff first, and ask for confirmation unless `yes` is true. `note` is appended to the success
    message. If the new content is empty, the file is removed.
    """
    difference = agent_files.difference(path, after)
    if not difference:
        _report(emit, path, "nothing to change", changed=False)
        return
    click.echo(difference, err=True)
    if not yes:
        confirm(f"Write this to {path}?")
    if after in _NOTHING and not path.is_symlink():
        path.unlink()
        _report(emit, path, "removed, because nothing else was in it")
        return
    agent_files.write(path, after)
    _report(emit, path, f"written{note}")


def remove_file(path: Path, below: Path, *, yes: bool, emit: Any) -> None:
    """Remove a file that Tessera created. Ask for confirmation unless `yes` is true.

    Also remove its parent directories if they become empty, but only those inside the directory `below`.
    """
    if not path.exists():
        _report(emit, path, "nothing to change", changed=False)
        return
    click.echo(agent_files.difference(path, ""), err=True)
    if not yes:
        confirm(f"Remove {path}?")
    agent_files.remove(path, below)
    _report(emit, path, "removed")


def confirm(question: str) -> None:
    """Ask a yes/no question, and abort the command unless the user agrees.

    If there is no terminal and no piped reply, the error suggests `--yes`.
    """
    try:
        agreed = click.confirm(question, err=True)
    except click.Abort:
        if sys.stdin.isatty():
            raise
        click.echo(err=True)
        raise InvalidRequest("cannot ask for confirmation without a terminal; run again with --yes") from None
    if not agreed:
        raise click.Abort


def _report(emit: Any, path: Path, outcome: str, *, changed: bool = True) -> None:
    emit({"path": str(path), "changed": changed}, f"{path}: {outcome}")
