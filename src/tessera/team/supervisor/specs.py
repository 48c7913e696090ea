"""Derive the settings of a team's workers from `swarm.toml`: the agent workers and the merge worker."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.landing.lifecycle.other_clones import worker_name
from tessera.repository.config import Agents, Budget, TeamConfig
from tessera.repository.worker_spec import WorkerSpec

POLL_SECONDS: Final = 2  # between an idle agent's claims
LIVE_POLLS_PER_SECOND: Final = 4  # for all sessions of a block together, because each has its own worker


def agent_specs(settings: TeamConfig, root: Path) -> list[WorkerSpec]:
    """Return the configuration of each agent worker that `settings` needs.

    Each `[[agents]]` block gets one worker. A block with `live = true` gets one for each interactive session.
    """
    return [
        replace(
            _supervised_spec(name, block.all_queues, settings, root),
            agents=block,
            resumes=_resumable_by(block, settings),
            budgets={queue: settings.budgets.get(queue, Budget()) for queue in block.all_queues},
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
    spec = _supervised_spec(f"landing-{settings.queues[0]}", settings.queues, settings, root)
    return replace(spec, budgets=settings.budgets, poll_seconds=1, reviewers=reviewers_in(settings))


def reviewers_in(settings: TeamConfig) -> dict[str, Agents]:
    """Return the blocks from which a merge worker chooses a change's default reviewer, by name."""
    blocks = settings.named_blocks.items()
    return {name: replace(block, fallback=()) for name, block in blocks if block.is_startable}


def with_shared_settings(spec: WorkerSpec, settings: TeamConfig) -> WorkerSpec:
    """Return `spec` with the sections of `swarm.toml` that apply to every worker."""
    return replace(
        spec,
        budget=settings.budget,
        workspace=settings.workspace,
        sandbox=settings.sandbox,
        landing=settings.landing,
        review=settings.review,
        forge=settings.forge,
        provenance=settings.provenance,
    )


def _supervised_spec(name: str, queues: Iterable[str], settings: TeamConfig, root: Path) -> WorkerSpec:
    slots = sum(block.count for block in settings.agents) + 1  # shares of a budget; one is for reviews
    spec = WorkerSpec(worker_name(name, root), str(root), tuple(queues), slots=slots, is_supervised=True)
    return with_shared_settings(spec, settings)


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
