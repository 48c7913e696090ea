"""Changing an agent's file at the user's word: what it becomes is shown, and asked for."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from tessera.core import agent_files

_NOTHING: Final = ("", "{}\n")  # what is left of a file that we have made


def change(path: Path, after: str, *, yes: bool, say: Any, note: str = "") -> None:
    """Show what the file would become, ask unless `yes`, write it, and say so, followed by `note`. A file of
    which nothing is left is removed.
    """
    difference = agent_files.difference(path, after)
    if not difference:
        say({"path": str(path), "changed": False}, f"{path}: nothing to change")
        return
    click.echo(difference, err=True)
    if not yes:
        click.confirm(f"Write this to {path}?", abort=True, err=True)
    if after in _NOTHING and not path.is_symlink():
        path.unlink()
        say({"path": str(path), "changed": True}, f"{path}: removed, for nothing else was in it")
        return
    agent_files.write(path, after)
    say({"path": str(path), "changed": True}, f"{path}: written{note}")


def remove_file(path: Path, below: Path, *, yes: bool, say: Any) -> None:
    """Show a file that is ours alone, ask unless `yes`, and remove it. The folders between it and `below` go
    with it if they are empty then.
    """
    if not path.exists():
        say({"path": str(path), "changed": False}, f"{path}: nothing to change")
        return
    click.echo(agent_files.difference(path, ""), err=True)
    if not yes:
        click.confirm(f"Remove {path}?", abort=True, err=True)
    agent_files.remove(path, below)
    say({"path": str(path), "changed": True}, f"{path}: removed")
