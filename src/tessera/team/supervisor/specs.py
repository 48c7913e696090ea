"""Derive a team's processes from `swarm.toml`: agent workers, the merge worker and services."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from tessera.core.runtime import Runtime
from tessera.core.settings import from_environ
from tessera.landing.lifecycle.other_clones import worker_name
from tessera.repository.config import Agents, Budget, TeamConfig
from tessera.repository.worker_spec import WorkerSpec
from tessera.wake import Client, WakeError
from tessera.wake.gita import gita_registry

POLL_SECONDS: Final = 2  # between an idle agent's claims
LIVE_POLLS_PER_SECOND: Final = 4  # for all sessions of a block together, because each has its own worker


def agent_specs(settings: TeamConfig, root: Path) -> list[WorkerSpec]:
    """Return the configuration of each agent worker that `settings` needs.

    Each `[[agents]]` block gets one worker. A block with `live = true` gets one for each interactive session.
    """
    return [
        WorkerSpec(
            worker_name(name, root),
            str(root),
            tuple(block.all_queues),
            block,
            resumes=_resumable_by(block, settings),
            budget=settings.budget,
            slots=_slots(settings),
            budgets={queue: settings.budgets.get(queue, Budget()) for queue in block.all_queues},
            workspace=settings.workspace,
            sandbox=settings.sandbox,
            landing=settings.landing,
            review=settings.review,
            forge=settings.forge,
            is_supervised=True,
            poll_seconds=max(POLL_SECONDS, block.count / LIVE_POLLS_PER_SECOND if block.live else 0),
        )
        for name, block in named_agents(settings)
    ]


def named_agents(settings: TeamConfig) -> Iterator[tuple[str, Agents]]:
    """Yield each agent worker's name, as `tessera top` shows it, with its `[[agents]]` settings."""
    for name, block in settings.named_blocks.items():
        if block.live and block.count > 1:
            yield from ((f"{name}-{session + 1}", block) for session in range(block.count))
        else:
            yield name, block


def lander_spec(settings: TeamConfig, root: Path) -> WorkerSpec:
    """Return the configuration of the merge worker, which merges finished tasks from all queues."""
    return WorkerSpec(
        worker_name(f"landing-{settings.queues[0]}", root),
        str(root),
        tuple(settings.queues),
        budget=settings.budget,
        slots=_slots(settings),
        budgets=settings.budgets,
        workspace=settings.workspace,
        sandbox=settings.sandbox,
        landing=settings.landing,
        review=settings.review,
        forge=settings.forge,
        provenance=settings.provenance,
        is_supervised=True,
        poll_seconds=1,
    )


def web_ui(settings: TeamConfig, env: Mapping[str, str]) -> list[str]:
    """Return the `tessera` arguments that serve the web UI.

    Without a `port` setting, the web UI uses the default port, or a free port if the default is taken.
    """
    if settings.port is None:
        return ["serve", "--link-only", "--port", str(from_environ(env).port), "--port-fallback"]
    return ["serve", "--link-only", "--port", str(settings.port)]


def needs_wake_service(settings: TeamConfig, root: Path, env: Mapping[str, str], runtime: Runtime) -> bool:
    """Return True if this team should start the wake service, which sends prompts to idle agents.

    All of these must hold:

    - The team has interactive agents.
    - No wake service is running yet.
    - The repository is registered with gita, the multi-repository tool whose list the service uses.
    """
    registry = gita_registry.Registry(gita_registry.registry_path(env), runtime)
    if any(block.live for block in settings.agents) and registry.name_of(root) is not None:
        try:
            Client().ping()
        except WakeError:
            return True
    return False


def is_free(port: int) -> bool:
    """Return True if a service could listen on a loopback port."""
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def _slots(settings: TeamConfig) -> int:
    """Return into how many shares a budget is divided. One is for reviews."""
    return sum(block.count for block in settings.agents) + 1


def _resumable_by(block: Agents, settings: TeamConfig) -> tuple[Agents, ...]:
    """Return the other `[[agents]]` sections whose interrupted tasks the worker for `block` may resume.

    These are the sections that share a queue with `block`. Interactive agents and plain commands neither take
    over tasks nor hand them over.
    """
    if block.live or block.program is None:
        return ()
    return tuple(
        other
        for other in settings.agents
        if not other.live
        and other.program is not None
        and other is not block
        and {*other.all_queues} & {*block.all_queues}
    )
