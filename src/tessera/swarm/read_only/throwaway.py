"""Start a read-only agent in a temporary worktree. Any changes that it makes there are discarded."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path

from tessera.features.queue.limits.models import Budget
from tessera.swarm.config import Agents
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.processes.launcher import NO_VARIABLES
from tessera.swarm.read_only.agent import Agent, CommandAgent
from tessera.swarm.runners.costs.shares import Share
from tessera.swarm.runners.launching.choices import choices_of
from tessera.swarm.workspace.workspaces import Workspaces


def start_agent(
    block: Agents,
    share: Share,
    workspaces: Workspaces,
    worktree: Worktree,
    scratch: Path,
    say: Callable[[str], object],
    env: Mapping[str, str] = NO_VARIABLES,
) -> Agent:
    """Start a read-only agent from an `[[agents]]` block. Raise `AgentError` if that fails.

    `scratch` is a directory for temporary files, `say` receives the agent's progress, and `env` overrides
    its environment.
    """
    choice = choices_of(block)[0]
    if block.program is None:
        return CommandAgent(choice, workspaces, worktree, env)
    from tessera.swarm.read_only.acp_agent import AcpAgent  # deferred: its SDK takes a second to load

    return AcpAgent(
        choice,
        Budget(block.task_usd, block.task_tokens, 0, 0, None),
        share,
        workspaces,
        worktree,
        scratch,
        say,
        env,
    )
