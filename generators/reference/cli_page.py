"""Generate the reference page of the command line from the help of every command."""

from __future__ import annotations

from collections.abc import Iterator

import click

from generators.writing import NOTE, table
from tessera.cli.help_pages import help_page
from tessera.cli.main import PARTS, REFERENCE, main

_WIDTH = 78  # as in a terminal of 80 columns


def page() -> str:
    """Return the page, with the commands grouped as in `tessera help --all`."""
    root = click.Context(main, info_name="tessera", terminal_width=_WIDTH, help_option_names=[])
    lines = [
        "# Command line",
        NOTE,
        "The help of every command, as `tessera help COMMAND` prints it. See also the",
        "[environment variables](environment.md) and the [error codes](errors.md).",
        "",
        REFERENCE,
        "",
    ]
    for title, introduction, headings in PARTS:
        lines += [f"## {title}", "", introduction, ""]
        for heading, commands in headings.items():
            rows: list[tuple[str, ...]] = [
                (f"[`{name}`](#tessera-{name})", summary) for name, (_, summary) in commands.items()
            ]
            lines += [f"### {heading}", "", table(("Command", "Purpose"), rows), ""]
    for name in main.list_commands(root):
        lines += _entries(root, name, level=2)
    return "\n".join(lines)


def _entries(parent: click.Context, name: str, level: int) -> Iterator[str]:
    """Yield the lines for a command and its subcommands."""
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    if command is None or command.hidden:
        return
    context = click.Context(command, parent, name, **command.context_settings)
    yield from (f"{'#' * level} `{context.command_path}`", "", "```text", help_page(context), "```", "")
    if isinstance(command, click.Group):
        for child in command.list_commands(context):
            yield from _entries(context, child, level + 1)
