"""The commands that run and diagnose the delivery of wake-up prompts: `wake serve`, `bridge` and `doctor`.

The wake service delivers prompts to idle agents. A bridge watches a store's queues, and sends such a prompt
while they have tasks.

The decorators from `common` pass a command the wake service's `client`, and `emit(document, text)`, which
prints the document with `--json` and otherwise the text.
"""

from __future__ import annotations

import functools
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options
from tessera.cli.wake import common
from tessera.core.runtime import real_runtime

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.wake.client import Client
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

    from tessera.wake import gita, on_demand
    from tessera.wake.paths import run_directory, state_directory
    from tessera.wake.server import daemon

    if until_unused:
        on_demand.leave_agent()
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s", stream=sys.stderr)
    code = daemon.serve(
        run_directory(),
        state_directory(),
        gita.registry_path(),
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
    from tessera.wake.doctor import examine

    is_on_demand, agent_findings = _agents()
    findings = [*examine(client, real_runtime(), is_on_demand=is_on_demand), *agent_findings]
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
    findings = [
        Finding("agents", not reason.needs_user, str(reason)) for reason in agent_advice.findings(url)
    ]
    return Agents(url).is_set_up, findings


def _waits_for_store(body: common.Body) -> common.Body:
    """Start logging, and unless `--once` is given, wait for a database that is down instead of failing."""

    @functools.wraps(body)
    def command(*args: Any, **params: Any) -> None:
        import logging

        from tessera.worker.outages import when_available

        if not params["once"]:
            logging.basicConfig(format="%(levelname)s %(message)s")
            logging.getLogger("tessera.wake").setLevel(logging.INFO)
            # `options.takes_store` opens the store through this function.
            params["retrying"] = functools.partial(when_available, real_runtime())
        body(*args, **params)

    return command


@click.command()
@click.option(
    "--queue",
    "queues",
    multiple=True,
    metavar="QUEUE",
    help="Wake any idle agent in the current repository for this queue. Repeatable.",
)
@click.option(
    "--rules", "rules_path", type=click.Path(path_type=Path), metavar="FILE", help="TOML file with rules."
)
@click.option("--from-start", is_flag=True, help="On the first run, also process the store's past events.")
@click.option("--once", is_flag=True, help="Apply the rules once, then exit.")
@common.takes_socket
@_waits_for_store
@options.takes_store
def bridge(
    store: Tessera,
    client: Client,
    queues: tuple[str, ...],
    rules_path: Path | None,
    from_start: bool,
    once: bool,
) -> None:
    """Wake idle agents while a queue has tasks that they can claim.

    An agent is reminded with backoff while the work stays unclaimed. The bridge waits through outages, and a
    restart repeats no wake. Rules can also choose the agent and the text, or announce the store's events.

    Agents that were set up with `tessera team` need no bridge.

    \b
    Example:
      tessera wake bridge --queue review
      tessera wake bridge --store work.db --rules wakes.toml
    """
    from tessera.team.waking.bridge import Bridge, announced
    from tessera.team.waking.rules import load_rules, queue_rule
    from tessera.wake.paths import make_private, state_directory

    runtime = real_runtime()
    rules = load_rules(rules_path) if rules_path else []
    rules += [queue_rule(queue, common.current_repo(runtime, "--rules")) for queue in queues]
    if not rules:
        raise click.UsageError("pass --queue QUEUE or --rules FILE")
    url = click.get_current_context().params["url"]
    directory = state_directory()
    make_private(directory)
    source = url if "://" in url else str(Path(url).resolve())
    build = functools.partial(Bridge, store, source, client, rules, directory, runtime, from_start=from_start)
    if once:
        running = build()
        while running.step():
            pass
        return
    with announced(directory, url, rules) as report, suppress(KeyboardInterrupt):
        build(on_problems=report).run()
