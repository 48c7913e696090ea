"""The `tessera wake serve` and `tessera wake doctor` commands."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.wake import common

if TYPE_CHECKING:
    from tessera.wake.doctor import Finding


@click.command()
@click.option("--until-unused", is_flag=True, hidden=True)  # for the MCP servers of joined agents
def serve(until_unused: bool) -> None:
    """Run the service that delivers wake-up prompts to agents.

    Agents that were set up with `tessera team` start it themselves.

    Stops on SIGTERM. Exits 3 if its socket is removed or replaced, so that a supervisor can restart it.

    \b
    Example:
      tessera wake serve
    """
    import logging

    from tessera.core.runtime import real_runtime
    from tessera.wake import on_demand
    from tessera.wake.gita import gita_registry
    from tessera.wake.paths import run_directory, state_directory
    from tessera.wake.server import daemon

    if until_unused:
        on_demand.leave_agent()
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s", stream=sys.stderr)
    code = daemon.serve(
        run_directory(),
        state_directory(),
        gita_registry.registry_path(),
        real_runtime(),
        lambda path: click.echo(f"listening on {path}"),
        until_unused=until_unused,
    )
    raise click.exceptions.Exit(code)


@click.command()
@common.prints
@common.takes_socket
def doctor(client: Any, emit: Any) -> None:
    """Diagnose problems with the delivery of wake-up prompts.

    Checks the wake service, tmux, the agent programs and the registered sessions. Also checks the list of
    repositories, which comes from gita (a tool for managing git repositories), and whether tasks in the
    default store wait for an agent or a bridge. Exits 1 if something needs attention.

    \b
    Example:
      tessera wake doctor
    """
    from tessera.core.runtime import real_runtime
    from tessera.wake.doctor import examine

    is_on_demand, of_agents = _agents()
    findings = [*examine(client, real_runtime(), is_on_demand=is_on_demand), *of_agents]
    emit(
        {
            "findings": [
                {"topic": finding.topic, "ok": finding.ok, "says": finding.detail} for finding in findings
            ]
        },
        lambda: "\n".join(f"{finding.mark} {finding.topic}: {finding.detail}" for finding in findings),
    )
    if not all(finding.ok for finding in findings):
        raise click.exceptions.Exit(1)


def _agents() -> tuple[bool, list[Finding]]:
    """Return whether the default store's agents start the wake service, and the findings about them."""
    import tessera
    from tessera.cli.monitoring import agent_advice
    from tessera.cli.monitoring.agents import Agents
    from tessera.core.errors import TesseraError
    from tessera.core.locations.store_urls import is_service, resolve_store_url
    from tessera.wake.doctor import Finding

    try:
        url = resolve_store_url(None)
        if not is_service(url) and tessera.doctor(url).times is None:  # missing, or opening would upgrade it
            return False, []
    except TesseraError:
        return False, []
    findings = [Finding("agents", not each.needs_user, str(each)) for each in agent_advice.findings(url)]
    return Agents(url).is_set_up, findings
