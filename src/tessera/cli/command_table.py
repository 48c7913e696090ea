"""A click group that imports each command's module only when the command is needed."""

from __future__ import annotations

from importlib import import_module
from keyword import iskeyword
from typing import Any, Final, TypeAlias

import click

# heading -> command -> (module under `tessera.cli`, summary). The module defines a function named after the
# command, unless it is given as `module:function`.
Headings: TypeAlias = dict[str, dict[str, tuple[str, str]]]
TYPED_WORDS: Final = "tessera.words"  # the key in `Context.meta` of the command line that hints refer to


class Table(click.Group):
    """A click group that loads its commands lazily, from a table of names, modules and summaries.

    A command's one-line summary comes from this table, not from the command's docstring.
    """

    def __init__(self, headings: Headings, **attributes: Any) -> None:
        super().__init__(**attributes)
        self.headings = headings
        self.rows = {name: row for rows in headings.values() for name, row in rows.items()}

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the command names in table order."""
        return list(self.rows)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return the command `cmd_name`, or return None if the group has no such command."""
        if cmd_name not in self.rows:
            return None
        location, summary = self.rows[cmd_name]
        module, _, function = location.partition(":")
        name = function or cmd_name.replace("-", "_") + "_" * iskeyword(cmd_name)
        command: click.Command = getattr(import_module(f"tessera.cli.{module}"), name)
        if not function:  # an alias leaves the summary of the original alone
            command.short_help = summary
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command. For an unknown name, give click the table's names to suggest from."""
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand as error:
            raise click.NoSuchCommand(error.command_name, possibilities=self.rows, ctx=ctx) from None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the help's list of commands, grouped by heading, without importing any command."""
        for heading, rows in self.headings.items():
            with formatter.section(heading):
                formatter.write_dl([(name, summary) for name, (_, summary) in rows.items()])
