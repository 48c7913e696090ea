"""Commands that integrate with agent programs: `hook`, `install-hooks` and `mcp`.

An agent program (a `harness`) runs hooks at events such as the end of a turn. They tell the wake service,
which delivers prompts to agents, when the agent is idle.

The decorators from `common` pass a command the wake service's `client`, and `emit(document, text)`, which
prints the document with `--json` and otherwise the text.
"""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.wake import common
from tessera.core.text.text_decoding import decoded

if TYPE_CHECKING:
    from tessera.wake.client import Client

HOOK_SECONDS = 2.0
STDIN_BYTES_MAX = 4 << 20
for_harness = click.argument("harness", type=click.Choice(["claude", "codex"]))


@click.command()
@for_harness
@common.takes_socket
def hook(client: Client, harness: str) -> None:
    """Report an agent's hook event, read as JSON from stdin.

    The events tell Tessera when the agent is idle and can be sent a wake-up prompt. The command never fails
    and prints nothing, so it cannot disrupt the agent's turn.

    \b
    Example:
      echo '{"hook_event_name": "Stop", "session_id": "s"}' | tessera wake hook claude
    """
    import json

    from tessera.core.runtime import real_runtime
    from tessera.wake.client import Client
    from tessera.wake.errors import WakeError
    from tessera.wake.hooks import report_hook

    with contextlib.suppress(ValueError, OSError, WakeError, RecursionError):
        payload = json.loads(decoded(sys.stdin.buffer.read(STDIN_BYTES_MAX)))
        if isinstance(payload, dict):
            quick = Client(client.path, seconds=HOOK_SECONDS)
            report_hook(harness, payload, quick, os.environ, real_runtime())


@click.command(name="install-hooks")
@for_harness
@click.option("--remove", is_flag=True, help="Remove the wake hooks.")
@click.option(
    "--settings",
    "path",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Settings file to change. Default: the agent's user settings.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@common.prints
@common.takes_socket
def install_hooks(
    client: Client, emit: Any, harness: str, remove: bool, path: Path | None, yes: bool
) -> None:
    """Install or remove wake hooks in Claude Code's or Codex's settings.

    The hooks report the agent's activity to the wake service, which needs to know when the agent is idle. The
    command shows the change and asks for confirmation first.

    \b
    Example:
      tessera wake install-hooks claude
      tessera wake install-hooks claude --remove
    """
    from tessera.cli.common.agent_files import change
    from tessera.core.documents import agent_files
    from tessera.wake.hooks import settings_path, with_hooks, without_hooks

    path = path or settings_path(harness, os.environ)
    before = agent_files.json_object(path)
    after = without_hooks(before) if remove else with_hooks(before, harness)
    trust = "\nCodex will ask once whether to trust the hooks." if harness == "codex" and not remove else ""
    change(path, agent_files.with_json(path, after), yes=yes, emit=emit, note=trust)


@click.command()
@common.takes_socket
def mcp(client: Client) -> None:
    """Run an MCP server for acknowledging wake-up prompts.

    The server uses stdio. It is meant for agents that cannot run `tessera wake ack` in a shell.

    \b
    Example:
      claude mcp add tessera-wake -- tessera wake mcp
    """
    from tessera.wake.mcp_server import serve

    serve(client)
