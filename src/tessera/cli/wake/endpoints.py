"""The `wake attach`, `alias`, `detach` and `run` commands, which register where wakes are sent.

A wake is a prompt for an idle agent. An endpoint is its destination: a terminal, a file or a command. A
harness is the agent program that runs there.

The decorators from `common` pass a command the wake service's `client`, and `emit(document, text)`, which
prints the document with `--json` and otherwise the text.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import click

from tessera.cli.common import agent_names
from tessera.cli.common.options import WholeSeconds, combined
from tessera.cli.wake import common
from tessera.core.runtime import Runtime, real_runtime
from tessera.wake.client import Client

HARNESSES = ["claude", "codex", "other"]


# The options that apply to every kind of endpoint.
_endpoint_options = combined(
    click.option(
        "--repo",
        "repos",
        multiple=True,
        metavar="REPO",
        help="Repository to receive wakes for. Repeatable. Default: the current repository.",
    ),
    click.option(
        "--name", metavar="NAME", help="Endpoint name. Default: derived from the pane, file or process."
    ),
    click.option(
        "--harness",
        type=click.Choice(HARNESSES),
        default="other",
        show_default=True,
        help="Agent program that runs at the endpoint.",
    ),
    click.option(
        "--ack-mode",
        type=click.Choice(["acknowledged", "injected"]),
        default="acknowledged",
        show_default=True,
        help="Count a wake as delivered when it is acknowledged, or when it is written (injected).",
    ),
    click.option(
        "--attempts",
        type=click.IntRange(1, 9),
        default=3,
        show_default=True,
        help="Maximum number of delivery attempts per wake.",
    ),
    click.option(
        "--ack-seconds",
        type=WholeSeconds(min=1, max=3600),
        default=30,
        show_default=True,
        help="Time to wait for an acknowledgement. Use 600 for agents with hooks.",
    ),
    click.option("--replace", is_flag=True, help="Replace a live endpoint that has the same name."),
)


_allow_shell = click.option(
    "--allow-shell", is_flag=True, help="Deliver even if a shell would execute the text."
)


def _registration(options: dict[str, Any], name: str, runtime: Runtime) -> dict[str, Any]:
    """Build the fields of a `register` request from the command's options."""
    return {
        "name": options["name"] or name,
        "repos": list(options["repos"]) or [common.current_repo(runtime)],
        "harness": options["harness"],
        "delivery_ack_mode": options["ack_mode"],
        "delivery_max_attempts": options["attempts"],
        "ack_timeout_s": options["ack_seconds"],
        "replace": options["replace"],
    }


def _warn_of_unknown(repos: list[str], runtime: Runtime) -> None:
    """Warn about each repository in `repos` that is unknown to gita, a git repository manager.

    The wake service only accepts repositories that gita knows. Without this warning, `tessera wake run` would
    keep trying to register and the user would not know why no prompts arrive.
    """
    from tessera.wake.gita import user_registry

    registry = user_registry(runtime)
    for name in repos:
        if not registry.paths(name):
            click.echo(f"warning: {registry.hint(name)}; no wakes will arrive here until then", err=True)


@click.command()
@_endpoint_options
@click.option("--pane", metavar="%N", help="tmux pane to attach. Default: the current pane.")
@click.option("--tmux-socket", metavar="PATH", help="Socket of the tmux server. Default: from $TMUX.")
@click.option(
    "--bracketed",
    is_flag=True,
    help="The program in the pane supports bracketed paste (claude and codex do).",
)
@click.option("--promptless", is_flag=True, help="The program in the pane does not show a prompt symbol.")
@_allow_shell
@click.option(
    "--file",
    "file",
    type=click.Path(path_type=Path),
    help="Append wakes to this file instead of using a pane.",
)
@click.option(
    "--command",
    "words",
    multiple=True,
    metavar="WORD",
    help="Run a command for each wake. Repeat for each argument. {text} and {id} are substituted.",
)
@click.option("--owner", type=int, metavar="PID", help="End the endpoint when this process exits.")
@common.prints
@common.takes_socket
def attach(client: Client, emit: Any, **options: Any) -> None:
    """Register a tmux pane, file or command to receive wake-up prompts.

    A wake-up prompt is text that `tessera wake send` delivers to an idle agent. Prints the id of the new
    endpoint (the registered destination).

    By default, the current tmux pane is registered, as in the first example. To register a command, repeat
    --command for each of its words. The second example registers `codex queue --thread=ID`.

    \b
    Example:
      tessera wake attach --repo api --harness claude
      tessera wake attach --repo api --command codex --command queue --command --thread=ID
    """
    from tessera.wake.processes import started

    kind, target, name = _target(options)
    owner = None
    if options["owner"] is not None:
        start = started(options["owner"])
        if start is None:
            raise click.UsageError(f"process {options['owner']} does not exist")
        owner = {"pid": options["owner"], "start": start}
    response = client.call(
        "register", **_registration(options, name, real_runtime()), kind=kind, target=target, owner=owner
    )
    emit(response, response["endpoint_id"])


def _target(options: dict[str, Any]) -> tuple[str, dict[str, Any], str]:
    """Return the kind of endpoint that the options select, its target, and its default name."""
    if options["file"] is not None:
        path = Path(options["file"]).absolute()
        return "file", {"path": str(path)}, str(path)
    if options["words"]:
        return "hook", {"command": list(options["words"])}, f"command {options['words'][0]} {os.getpid()}"
    return _pane(options)


def _pane(options: dict[str, Any]) -> tuple[str, dict[str, Any], str]:
    import subprocess

    import msgspec

    from tessera.wake.terminals import tmux

    socket = options["tmux_socket"] or os.environ.get("TMUX", "").split(",")[0]
    pane = options["pane"] or os.environ.get("TMUX_PANE")
    if not socket or not pane:
        raise click.UsageError(
            "not running inside tmux: pass --pane and --tmux-socket, or use `tessera wake alias` to name "
            "an agent that `tessera wake endpoints` already lists"
        )
    flags = {name: options[name] for name in ("bracketed", "promptless", "allow_shell")}
    try:
        target = tmux.target_of(socket, pane, **flags)
    except (tmux.Gone, OSError, subprocess.TimeoutExpired) as error:
        raise click.ClickException(f"cannot reach tmux pane {pane}: {error}") from error
    return "tmux", msgspec.structs.asdict(target), f"tmux {target.server_pid} {target.pane}"


@click.command()
@click.argument("name")
@click.option("--endpoint", metavar="ID", help="Id or name of the endpoint that NAME stands for.")
@click.option("--repo", metavar="REPO", help="Repository that NAME stands for. Default: the current one.")
@common.prints
@common.takes_socket
def alias(client: Client, emit: Any, name: str, endpoint: str | None, repo: str | None) -> None:
    """Give an agent a name, such as its mail address.

    NAME stands for whichever agent is running in a repository. If there are several, choose one with
    --endpoint. That alias also holds after the agent's conversation is cleared or resumed.

    \b
    Example:
      tessera wake alias dev4.reviewer
      tessera wake alias dev4.reviewer --endpoint e_0123456789abcdef
    """
    if endpoint is None and repo is None:
        repo = common.current_repo(real_runtime())
    response = client.call(
        "alias", name=name, endpoint_id=agent_names.endpoint_id(client, endpoint), repo=repo
    )
    emit(response, f"{name} now stands for {endpoint or f'the agent in the repository {repo}'}")


@click.command()
@click.argument("endpoint_id", metavar="ENDPOINT")
@click.option("--reason", metavar="TEXT", help="Reason to record in the log.")
@click.option("--keep-mail", is_flag=True, help="Still wake a joined agent for mail and results.")
@click.option("--undo", is_flag=True, help="Wake a joined agent for tasks again.")
@common.prints
@common.takes_socket
def detach(
    client: Client, emit: Any, endpoint_id: str, reason: str | None, keep_mail: bool, undo: bool
) -> None:
    """Stop sending wake-up prompts to a registered session.

    ENDPOINT is an id or name from `tessera wake endpoints`, or a short name such as claude-2. Undelivered
    prompts are kept. To move a prompt to another session, use `tessera wake retry`, or send the prompt
    again with the same --key.

    An agent that has joined a queue gets no tasks until you pass --undo, even if its conversation is cleared
    or resumed.

    \b
    Example:
      tessera wake detach e_0123456789abcdef
    """
    from tessera.team.joined import membership

    endpoint_id = agent_names.endpoint(client, endpoint_id)
    if keep_mail or undo:
        response = membership.switch_tasks(client, endpoint_id, is_on=undo)
    else:
        response = membership.detach(client, endpoint_id, reason)
    emit(response, f"{response['state']}, {response['pending']} waiting")


@click.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@_endpoint_options
@click.option(
    "--plain", is_flag=True, help="Type each wake as a single line, for programs that read plain lines."
)
@_allow_shell
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@common.takes_socket
def run(client: Client, command: tuple[str, ...], plain: bool, allow_shell: bool, **options: Any) -> None:
    """Run an agent so that it can receive wake-up prompts.

    Prompts from `tessera wake send` are typed into the agent's terminal. Exits with the command's exit code.

    \b
    Example:
      tessera wake run --repo api --harness claude -- claude
    """
    from tessera.wake.terminals import run_terminal

    runtime = real_runtime()
    fields = _registration(options, f"run {os.getpid()}", runtime)
    _warn_of_unknown(fields["repos"], runtime)
    code = run_terminal.run(command, client, fields, runtime, plain=plain, allow_shell=allow_shell)
    raise click.exceptions.Exit(code)
