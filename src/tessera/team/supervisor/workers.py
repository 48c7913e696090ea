"""Build the worker that runs agents on a repository, from a `WorkerSpec`.

Before a claimed task's agent runs, `DependencyCheck` looks at how its dependencies have ended, `adopt` gives
it a branch if it has none, and `VerificationGate` waits until the setup and the tests are known to work.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

from tessera.changes import proofs
from tessera.changes.change import Change
from tessera.changes.names import JOIN_KIND
from tessera.core.errors import Forbidden, RateLimited, ScopeDenied, Unavailable
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import Runtime
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import held_change, team_tasks
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents import adoption
from tessera.team.agents.agent_limits import AgentLimits
from tessera.team.agents.command import ShellCommandHandler
from tessera.team.agents.dependency_check import DependencyCheck
from tessera.team.agents.handler import Settings
from tessera.team.supervisor import cleanup
from tessera.team.verification.gate import VerificationGate
from tessera.worker import Context, Failed, Release, Worker
from tessera.worker.attempt import Handler
from tessera.worker.circuit_breaker import CircuitBreaker
from tessera.worker.claim_loop import MayClaim
from tessera.worker.command_handler import GRACE_SECONDS
from tessera.worker.reports import Listener
from tessera.worker.worker import survive_pauses, wake_on_arrival

LONG_POLL_SECONDS: Final = 20


class Reporter(Listener, Protocol):
    """Reports a worker's activity to the user, such as the start and outcome of each task."""

    def watch(self, handler: Handler, *, is_agent: bool) -> Handler:
        """Wrap the async task handler `handler` to track its tasks for the progress output.

        `is_agent` is True for an agent program such as Claude Code, and False for a shell command.
        """


@contextmanager
def agent_worker(
    spec: WorkerSpec,
    store: Tessera,
    store_env: Mapping[str, str],
    say: Callable[[str], object],
    runtime: Runtime,
    reporter: Reporter,
    *,
    kinds: Sequence[str] = (),
    breaker: CircuitBreaker | None,
    drain: bool = False,
) -> Iterator[Worker]:
    """Context manager that yields a worker which is ready to run agents on the repository.

    Processes that a killed worker left behind are terminated first.

    Args:
        spec: The worker's settings. `spec.agents` must be set.
        store: The open store.
        store_env: The environment variables with which agents reach the store.
        say: Receives messages for the user.
        runtime: The source of time and randomness.
        reporter: Receives the outcome of each attempt.
        kinds: The kinds of task to claim. Default: all.
        breaker: Stops the worker if the shell command in `spec.agents.command` repeatedly fails to start.
        drain: True if the caller will run the worker only until its queues are empty. The worker then also
            stops if failed dependencies block all remaining tasks.

    Raises:
        InvalidRequest: The repository, the base branch, the sandbox or the agent program is unusable.
    """
    agents = spec.agents
    assert agents is not None
    repository = Repository(Path(spec.repository), runtime, spec.landing, say, spec.forge)
    if not spec.is_supervised:
        repository.checkout.commit_of(repository.target)  # raises if the branch is missing
        location = store_env.get("TESSERA_STORE", "").removeprefix("sqlite:///")
        repository.lands_elsewhere = (
            "://" in location or repository.root not in Path(location).resolve().parents
        )
    workspaces = Workspaces.open(repository, spec.workspace, spec.sandbox, say)
    for queue in spec.queues:
        with suppress(Forbidden, ScopeDenied):
            store.define_queue(queue, coding_agents=True)
        if spec.lands:
            team_tasks.define_queue_for(store, queue)
    cleanup.end_orphans(repository)
    limits = AgentLimits(store, spec, say, runtime)
    settings = Settings(spec, repository, workspaces, limits, store_env, say, runtime)
    worker = Worker(
        spec.queues,
        store,
        name=spec.name,
        parallel=1 if agents.live else agents.count,
        effect_classes=agents.effect_classes or None,
        addresses=spec.addresses,
        # A long poll would leave a session unattended, or claim a task after the leads' budget is spent.
        wait_seconds=0 if agents.live or TEAM_QUEUE in spec.queues else LONG_POLL_SECONDS,
        poll_seconds=spec.poll_seconds,
        grace_seconds=GRACE_SECONDS + 1,
        listener=reporter,
        runtime=runtime,
    )
    monitor = blocked.Monitor(store, spec.queues)
    with _handler(settings, store, breaker) as (handler, may_claim):

        async def before_claim() -> float | list[str]:
            if drain and await asyncio.to_thread(monitor.blocks_everything, spec.queues):
                say("stopping: the remaining tasks depend on tasks that failed. To see them: tessera status")
                worker.stop()
            return await may_claim()

        watched = reporter.watch(handler, is_agent=agents.program is not None)
        verified = VerificationGate(spec, workspaces, say).guard(watched)
        handled_kinds = (*kinds, JOIN_KIND) if kinds else ()  # none means all
        adopt = partial(adoption.adopt, spec, repository.checkout, say)
        worker.handles(*handled_kinds)(_holding(spec, verified, DependencyCheck(spec, say), adopt))
        survive_pauses(worker)
        wake_on_arrival(worker)
        worker.ask_before_claims(before_claim)
        yield worker


def _holding(
    spec: WorkerSpec, handler: Handler, check: DependencyCheck, adopt: Callable[[Context], object]
) -> Handler:
    """Wrap an async task handler, so that it gets only changes that are held and may start."""

    def prepare(context: Context) -> Any:
        if context.lease.kind == JOIN_KIND:
            return check.join(context)
        _require_provable(spec, held_change.hold(context).change)
        return check.obstacle(context) or adopt(context)

    async def guarded(lease: Lease, context: Context) -> Any:
        try:
            outcome = await asyncio.to_thread(prepare, context)
        except (Unavailable, RateLimited):
            return Release(1)
        return await handler(lease, context) if outcome is None else outcome

    return guarded


def _require_provable(spec: WorkerSpec, change: Change) -> None:
    """Fail a new change whose proof would never run, before its agent is paid."""
    if change.assignment.proof is None or change.returned:
        return
    if not spec.sandbox.enabled:
        raise Failed(f"{proofs.NO_SANDBOX}. {proofs.SANDBOX_ADVICE}", retry=False)
    if not (spec.lands or change.assignment.keeps_branch):
        raise Failed("only the merge queue runs a proof. Omit it, or give this worker --land", retry=False)


@contextmanager
def _handler(
    settings: Settings, store: Tessera, breaker: CircuitBreaker | None
) -> Iterator[tuple[Handler, MayClaim]]:
    """Context manager that yields `(handler, may_claim)` for the configured kind of agent.

    The agent is a shell command, an interactive session in tmux, or a program that speaks the Agent Client
    Protocol. The worker calls `may_claim` before each claim.
    """
    agents = settings.spec.agents
    assert agents is not None
    if agents.program is None:
        yield ShellCommandHandler(settings, breaker), settings.limits.may_claim
    elif agents.live:
        from tessera.team.agents.live.handler import live_handler

        with live_handler(settings, store) as handler:
            yield handler, handler.may_claim
    else:
        from tessera.team.agents.acp import AcpHandler  # deferred: its SDK takes a second to load

        yield AcpHandler(settings), settings.limits.may_claim
