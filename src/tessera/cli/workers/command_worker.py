"""The part of `tessera work` that runs a plain command for each task.

If the command is an agent program, it also gets the task's notes and earlier results (a briefing), and the
worker pauses at the account's usage limit. `is_watched` means that stderr is a terminal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from tessera.agent_programs import program_of
from tessera.cli.common import command_lines
from tessera.cli.workers.withheld_instructions import InstructionsGuard, check_queues
from tessera.core.runtime import Runtime
from tessera.worker import Worker
from tessera.worker.circuit_breaker import AgentAccount, CircuitBreaker
from tessera.worker.command_handler import (
    Briefing,
    CommandHandler,
    Unattended,
    agent_reads_input,
    run_worker,
    starts_agent,
    store_environment,
)
from tessera.worker.program import CommandLimits
from tessera.worker.reports import log
from tessera.worker.worker import Shutdown, claim_with_handover, run_unattended

if TYPE_CHECKING:
    from tessera.library import Tessera


def run(
    worker: Worker,
    store: Tessera,
    params: Mapping[str, Any],
    shutdown: Shutdown,
    breaker: CircuitBreaker | None,
    runtime: Runtime,
    *,
    is_watched: bool,
) -> None:
    """Run the command until the worker stops. `params` are the options of `tessera work`."""
    command = params["command"]
    once = params["once"]
    drain = params["drain"]
    has_context = agent_reads_input(command) if params["context"] is None else params["context"]
    needs_choice = params["context"] is None and not has_context
    if needs_choice:
        check_queues(store, [params["queue"], *params["also"]], params["kinds"])
    if is_watched and not (params["quiet"] or once or drain or shutdown.is_supervised):
        results = command_lines.command("results", params["queue"])
        click.echo(f"Taking tasks until you press Ctrl-C. For the answers: {results}", err=True)
    program = program_of(command)
    is_agent = starts_agent(command)
    account = AgentAccount(
        worker.finish,
        log.warning,
        runtime,
        program=program.name if program else None,
        may_wait=params["wait"] or (not once and (params["keep_going"] or is_watched or not drain)),
        may_stop=not params["keep_going"],
    )
    briefing = Briefing(command) if has_context else None
    handler = CommandHandler(
        command,
        store_environment(str(params["url"]), params["key_file"]),
        text=params["text"],
        breaker=breaker,
        warn=log.warning,
        briefing=briefing,
        unattended=Unattended(CommandLimits(params["timeout"], is_agent=is_agent), account, shutdown),
    )
    guard = InstructionsGuard(handler, worker.finish)
    worker.handles(*params["kinds"])(guard if needs_choice else handler)
    if has_context or needs_choice:
        claim_with_handover(worker)
    run_unattended(worker, account.pause_seconds)
    run_worker(worker, shutdown, once=once, drain=drain)
    if problem := account.problem or guard.problem:
        raise problem


def enforce_budgets(
    worker: Worker,
    store: Tessera,
    queues: Sequence[str],
    flags: Mapping[str, Any],
    name: str,
    poll_seconds: float,
    runtime: Runtime,
) -> None:
    """Make `worker` claim only from the queues that are within their budgets, and ask for more otherwise."""
    from tessera.cli.workers.worker_spec import AgentFlags, budgets_of
    from tessera.team.agents.agent_limits import LimitApprovals

    budgets = budgets_of(AgentFlags(**flags), queues)
    approvals = LimitApprovals(store, name, log.warning, runtime)
    lock = asyncio.Lock()

    def open_queues() -> list[str]:
        return [queue for queue, budget in budgets.items() if approvals.may_spend(queue, budget)]

    # Returns the queues to claim from or, if there are none, the seconds to wait.
    async def may_claim() -> float | list[str]:
        async with lock:
            return await asyncio.to_thread(open_queues) or poll_seconds

    worker.ask_before_claims(may_claim)
