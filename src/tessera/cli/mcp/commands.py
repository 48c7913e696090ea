"""`tessera mcp`: install and serve the tools for MCP clients.

A server has one of three sets of tools: those for working on tasks, those for an agent that joins queues and
is woken for their tasks (`--queue`), or those for handing tasks to a team (`--delegate`). `wide` means
`--tools all`.

The decorators pass a command the store's `url` and `emit`, which prints a result as text or JSON.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Final

import click

import tessera
from tessera.cli.common import options
from tessera.cli.wake import common
from tessera.core.errors import TesseraError, Unauthorized, Unavailable

SETS: Final = click.Choice(["core", "all"])
_ALL_PROJECTS: Final = (
    "note: Codex will use this store in every project. To give each repository its own, add --queue QUEUE."
)
key_file = click.option(
    "--key-file",
    envvar="TESSERA_KEY_FILE",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False),
    help="Read the API key from this file.  [default: use TESSERA_KEY]",
)
server_name = click.option(
    "--name", default="tessera", metavar="NAME", show_default=True, help="The server's name in the client."
)
tool_set = click.option(
    "--tools",
    type=SETS,
    default="core",
    envvar="TESSERA_MCP_TOOLS",
    show_envvar=True,
    show_default=True,
    help="core: the worker tools. all: also tools to enqueue, inspect and share data.",
)


@click.group()
def mcp() -> None:
    """Give an agent MCP tools for claiming and submitting tasks, or for delegating them.

    To set up the agents of a repository, run `tessera team`, which includes these tools.

    \b
    Example:
      tessera mcp install claude
    """


@mcp.command()
@click.argument("client", type=click.Choice(["claude", "codex", "opencode"]))
@click.option(
    "--queue",
    "queues",
    multiple=True,
    metavar="QUEUE",
    help="Set up this repository so that its agents are woken for this queue. Repeatable.",
)
@server_name
@click.option(
    "--settings",
    "path",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="The file to change.  [default without --queue: ./.mcp.json, ~/.codex/config.toml or "
    "./opencode.json]",
)
@click.option(
    "--skill", is_flag=True, help="Install the worker guide as a project skill instead of the tools."
)
@click.option(
    "--delegate", is_flag=True, help="Install tools that give tasks to this repository's team instead."
)
@tool_set
@click.option("--remove", is_flag=True, help="Undo the set-up, or remove the server entry or the skill.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@common.prints
@key_file
@options.takes_url
def install(
    url: str,
    key_file: str | None,
    emit: Any,
    client: str,
    queues: tuple[str, ...],
    name: str,
    path: Path | None,
    tools: str,
    **flags: bool,
) -> None:
    """Add or remove Tessera's tools in Claude Code, Codex or opencode.

    The usual set-up is `tessera team`. Use this command for a service, for a queue other than `jobs`, or for
    agents that must not start others.

    With --queue, also define the queue, and give this repository one store. Agents that you then start in
    the repository join the queue, and are woken for its tasks. Nothing else has to be started. --remove
    undoes this, and keeps the data.

    Shows the changes and asks for confirmation; in a script, pass --yes. The API key is never written to the
    configuration: the client reads it from TESSERA_KEY or from --key-file. The store and the key are checked,
    and any problem is reported.

    \b
    Example:
      tessera mcp install claude --store http://127.0.0.1:8787
      tessera mcp install claude --queue reviews
      tessera mcp install claude --delegate
      tessera mcp install codex --remove
      tessera mcp install claude --skill
    """
    from tessera.cli.common.agent_files import change
    from tessera.cli.guide import change_skill
    from tessera.cli.mcp import registration
    from tessera.team.setup import mcp_config

    if flags["skill"] and flags["delegate"]:
        raise click.UsageError("--skill and --delegate cannot be combined: the skill is for workers")
    if queues and (flags["skill"] or flags["delegate"]):
        raise click.UsageError("--queue cannot be combined with --skill or --delegate")
    if flags["skill"]:
        change_skill(client, name, path, remove=flags["remove"], yes=flags["yes"], emit=emit)
        return
    request = registration.Request(client, name, path, flags["yes"], emit)
    if flags["remove"] and (queues or (path is None and registration.is_installed(client, name))):
        registration.remove(request)
        return
    if queues:
        registration.install(request, list(dict.fromkeys(queues)), url, key_file, wide=tools == "all")
        return
    if client == "codex" and path is None and not (flags["remove"] or flags["delegate"]):
        click.echo(_ALL_PROJECTS, err=True)
    if flags["delegate"] and not flags["remove"] and registration.is_installed(client, name):
        click.echo(
            f"warning: {client} uses the team's server named {name} here. Choose another --name", err=True
        )
    path = path or mcp_config.default_path(client, os.environ)
    team_root = _team_root() if flags["delegate"] and not flags["remove"] else None
    entry = (
        None if flags["remove"] else mcp_config.entry(client, url, key_file, team_root, wide=tools == "all")
    )
    change(path, mcp_config.text_with(client, path, name, entry), yes=flags["yes"], emit=emit)
    problem = None if entry is None else _find_store_problem(url, key_file and options.read_key(key_file))
    if problem is not None and team_root is not None and "://" not in url:
        problem = "the team has no store; start it with `tessera up`"
    if problem is not None:
        click.echo(f"warning: the agent cannot use the tools yet: {problem}", err=True)


def _team_root() -> Path:
    """Return the root of the current checkout. Raise `InvalidRequest` unless it has a valid `swarm.toml`."""
    from tessera.repository import config
    from tessera.repository.git.checkout import Checkout

    root = Checkout(Path.cwd()).root
    config.read(root / config.FILE)
    return root


@mcp.command()
@tool_set
@click.option("--short", is_flag=True, help="Use compact tools, which cost fewer tokens.")
@click.option("--held", is_flag=True, help="For an agent with a task: omit claim, submit and answer.")
@click.option(
    "--delegate",
    type=click.Path(path_type=Path),
    metavar="DIRECTORY",
    help="Serve only the tools that give tasks to the team of this checkout.",
)
@click.option(
    "--queue",
    "queues",
    multiple=True,
    metavar="QUEUE",
    help="Join this queue, and be woken for it. Repeatable.",
)
@server_name
@key_file
@options.takes_url
def stdio(
    url: str,
    key_file: str | None,
    tools: str,
    delegate: Path | None,
    queues: tuple[str, ...],
    name: str,
    **flags: bool,
) -> None:
    """Serve the MCP tools over stdin and stdout.

    An MCP client normally starts this command. The store can be a file, a database or a running service.

    \b
    Example:
      claude mcp add tessera -- tessera mcp stdio --store http://127.0.0.1:8787
    """
    if queues and (flags["held"] or delegate):
        raise click.UsageError("--queue cannot be combined with --held or --delegate")
    key = key_file and options.read_key(key_file)
    if delegate is not None:
        from tessera.cli.mcp.delegate import serve as serve_delegation

        serve_delegation(delegate, url, key)
        return
    from tessera.cli.mcp.stdio import serve
    from tessera.mcp.tool_server import form
    from tessera.team.joined.launch import Launch

    tool_form = form(wide=tools == "all", short=flags["short"], joined=bool(queues))
    serve(Launch(url, key, tool_form, list(queues), name), held=flags["held"])


def _find_store_problem(url: str, key: str | None) -> str | None:
    """Check that the store is reachable and the API key is valid.

    Return a description of the problem and its fix, or None if there is no problem.
    """
    from tessera.core.locations.store_urls import is_service
    from tessera.opening import existing

    try:
        if not is_service(url):
            existing(url)
            return None
        with tessera.Client(url, key, retries=0) as service:
            service.queues_page(limit=1)
    except Unavailable as error:
        return f"{error.detail} (if no service is running, start one with `tessera serve`)"
    except Unauthorized as error:
        advice = "create a key with `tessera keys issue` and set TESSERA_KEY in the agent's environment"
        return f"{error.detail} ({advice})"
    except TesseraError as error:
        return error.detail
    return None
