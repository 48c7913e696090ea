"""Find the command that a command line names, and import its module only when it is needed.

`Table` is a click group that loads its commands lazily. `resolved` reads the words of a command line before
click parses them, and replaces synonyms.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from importlib import import_module
from keyword import iskeyword
from typing import Any, Final, NamedTuple, TypeAlias

import click

# heading -> command -> (module under `tessera.cli`, summary). The module defines a function named after the
# command, unless it is given as `module:function`.
Headings: TypeAlias = dict[str, dict[str, tuple[str, str]]]
TYPED_WORDS: Final = "tessera.words"  # the key in `Context.meta` of the command line that hints refer to
# Other names for commands, matched from the start of the command line. Click suggests names for typos.
SYNONYMS: Final = {
    "message": "mail",
    "nouns": "documents",
    "approvals": "key-approvals",
    "add": "enqueue",
    "list": "tasks list",
    "ls": "tasks list",
    "show": "tasks show",
    "wait": "tasks wait",
    "worker": "work",
    "tasks add": "enqueue",
    "tasks create": "enqueue",
    "tasks retry": "retry",
    "tasks search": "tasks find",
    "records search": "documents search",
    "queues create": "queues define",
    "schedules create": "schedules define",
    "keys create": "keys issue",
}
# Other names for `--store`, which count only if their value names a store.
STORE_SYNONYMS: Final = ("--url", "--server", "--database", "--db")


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
        name = function or cmd_name.replace("-", "_") + ("_" if iskeyword(cmd_name) else "")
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
        write_headings(self.headings, formatter)


def write_headings(headings: Headings, formatter: click.HelpFormatter) -> None:
    """Write a section for each heading, with the names and summaries of its commands."""
    for heading, rows in headings.items():
        with formatter.section(heading):
            formatter.write_dl([(name, summary) for name, (_, summary) in rows.items()])


class CommandLine(NamedTuple):
    """A command, its path such as `["tasks", "list"]`, and the words after that."""

    command: click.Command
    path: list[str]
    rest: list[str]

    def options(self) -> Iterator[tuple[int, list[str]]]:
        """Yield the position in `rest` of each option, and its words: the flag and any separate value."""
        options = [param for param in self.command.params if isinstance(param, click.Option)]
        with_values = {flag for option in options if not option.is_flag for flag in option.opts}
        settings = self.command.context_settings
        interspersed = settings.get("allow_interspersed_args", self.command.allow_interspersed_args)
        index = 0
        while index < len(self.rest) and (word := self.rest[index]) != "--":
            count = 2 if word in with_values or word in STORE_SYNONYMS else 1
            if word.startswith("-") and word != "-":
                yield index, self.rest[index : index + count]
            elif not interspersed:
                return
            index += count

    def asks_for_help(self, root: click.Context) -> bool:
        """Return True if the line has a help option, or `help` in the place of a subcommand."""
        if isinstance(self.command, click.Group) and self.rest[:1] == ["help"]:
            return True
        return any(option[0] in root.help_option_names for _, option in self.options())


def resolved(root: click.Context, words: Sequence[str]) -> CommandLine:
    """Return the command that the words start with. The line ends at a group if a word is unknown."""
    rest = list(words)
    # A synonym has one or two words.
    for count in (1, 2):
        if meant := SYNONYMS.get(" ".join(rest[:count])):
            rest[:count] = meant.split()
    command = root.command
    path = []
    while isinstance(command, click.Group) and rest and (child := command.get_command(root, rest[0])):
        command = child
        path.append(rest.pop(0))
    return CommandLine(command, path, rest)
