"""The `tessera wake serve` and `tessera wake doctor` commands."""

from __future__ import annotations

import sys
from typing import Any

import click

from tessera.cli.wake import common


@click.command()
def serve() -> None:
    """Run the service that delivers wake-up prompts to agents.

    Stops on SIGTERM. Exits 3 if its socket is removed or replaced, so that a supervisor can restart it.

    \b
    Example:
      tessera wake serve
    """
    import logging

    from tessera.core.runtime import real_runtime
    from tessera.wake import daemon, gita_registry
    from tessera.wake.paths import run_directory, state_directory

    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s", stream=sys.stderr)
    code = daemon.serve(
        run_directory(),
        state_directory(),
        gita_registry.registry_path(),
        real_runtime(),
        lambda path: click.echo(f"listening on {path}"),
    )
    raise click.exceptions.Exit(code)


@click.command()
@common.prints
@common.takes_socket
def doctor(client: Any, emit: Any) -> None:
    """Diagnose problems with the delivery of wake-up prompts.

    Checks the wake service, tmux, the agent programs and the registered sessions. Also checks the list of
    repositories, which comes from gita (a tool for managing git repositories). Exits 1 if something needs
    attention.

    \b
    Example:
      tessera wake doctor
    """
    from tessera.core.runtime import real_runtime
    from tessera.wake.doctor import examine

    findings = examine(client, real_runtime())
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
