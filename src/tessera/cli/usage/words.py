"""Find the command and the options in the words of a command line, before click parses them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import click

# Other names for commands, matched from the start of the command line. Click suggests names for typos.
SYNONYMS: Final = {
    "mail": "message",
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
    for count in (1, 2):
        if meant := SYNONYMS.get(" ".join(rest[:count])):
            rest[:count] = meant.split()
    command = root.command
    path = []
    while isinstance(command, click.Group) and rest and (child := command.get_command(root, rest[0])):
        command = child
        path.append(rest.pop(0))
    return CommandLine(command, path, rest)
