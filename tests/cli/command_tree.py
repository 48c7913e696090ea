"""Walk the tree of commands."""

from __future__ import annotations

from collections.abc import Iterator

import click

from tessera.cli.main import main


def commands(group: click.Group = main, path: str = "tessera") -> Iterator[tuple[str, click.Command]]:
    """Yield every command with its full name."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield f"{path} {name}", command
        if isinstance(command, click.Group):
            yield from commands(command, f"{path} {name}")
