"""`tessera mcp`: the tools of a worker for an agent that speaks MCP."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from tessera.cli.common import options
from tessera.cli.wake import common

SETS: Final = click.Choice(["core", "all"])

key_file = click.option(
    "--key-file",
    envvar="TESSERA_KEY_FILE",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False),
    help="Act under the key that this file holds.  [default: the key in TESSERA_KEY]",
)


@click.group()
def mcp() -> None:
    """Give an agent the tools of a worker, over MCP.

    \b
    Example:
      tessera mcp install claude --store http://127.0.0.1:8787
    """


@mcp.command()
@click.argument("client", type=click.Choice(["claude", "codex"]))
@click.option(
    "--name", default="tessera", metavar="NAME", show_default=True, help="What the client calls the server."
)
@click.option(
    "--settings",
    "path",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="The client's file. Left out: ./.mcp.json, or ~/.codex/config.toml.",
)
@click.option(
    "--skill", is_flag=True, help="Not the tools, but the guide for workers, as a skill of this folder."
)
@click.option("--remove", is_flag=True, help="Take the entry, or the skill, out again.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@common.prints
@key_file
@options.takes_url
def install(
    url: str, key_file: str | None, say: Any, client: str, name: str, path: Path | None, **how: bool
) -> None:
    """Put the tools into a client's configuration, or take them out. Shows what it would change and asks
    first. No key is written: the client takes it from TESSERA_KEY, or from the file of --key-file. Then the
    service is asked with that key, and a warning says what is wrong.

    \b
    Example:
      tessera mcp install claude --store http://127.0.0.1:8787
      tessera mcp install codex --remove
      tessera mcp install claude --skill
    """
    import os

    from tessera.cli.common.agent_files import change
    from tessera.cli.leases.guide import change_skill
    from tessera.cli.mcp import config_files as mcp_files
    from tessera.cli.mcp.check import trouble

    if how["skill"]:
        change_skill(client, name, path, remove=how["remove"], yes=how["yes"], say=say)
        return
    path = path or mcp_files.default_path(client, Path.home(), os.environ)
    entry = None if how["remove"] else mcp_files.entry(client, url, key_file)
    change(path, mcp_files.text_with(client, path, name, entry), yes=how["yes"], say=say)
    found = None if entry is None else trouble(url, key_file and options.key_in(key_file))
    if found is not None:
        click.echo(f"warning: the agent would get no tools now: {found}", err=True)


@mcp.command()
@click.option(
    "--tools",
    type=SETS,
    default="core",
    envvar="TESSERA_MCP_TOOLS",
    show_envvar=True,
    show_default=True,
    help="A worker's, or more for whoever hands out work.",
)
@click.option("--short", is_flag=True, help="In the short form, which costs a model less.")
@click.option("--held", is_flag=True, help="Without claim, submit and release, for an agent with a task.")
@key_file
@options.takes_url
def stdio(url: str, key_file: str | None, tools: str, short: bool, held: bool) -> None:
    """Serve the tools over stdin and stdout, as a client starts it.

    Works on a store's file, and as a bridge to a service.

    \b
    Example:
      claude mcp add tessera -- tessera mcp stdio --store http://127.0.0.1:8787
    """
    from tessera.cli.mcp import stdio as mcp_stdio
    from tessera.mcp.tool_server import CLAIMERS_TOOLS, form

    without = CLAIMERS_TOOLS if held else frozenset()
    mcp_stdio.serve(
        url, key_file and options.key_in(key_file), form(wide=tools == "all", short=short), without
    )
