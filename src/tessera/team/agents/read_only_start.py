"""Start a read-only agent in a temporary worktree. Any changes that it makes there are discarded."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path

from tessera.queue.limits.models import Budget
from tessera.repository.config import Agents
from tessera.repository.git.worktree import Worktree
from tessera.repository.processes.launcher import NO_VARIABLES
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.daily_budget import Share
from tessera.team.agents.launching.choices import choices_of
from tessera.team.agents.read_only_agent import Agent, CommandAgent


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
    from tessera.team.agents.read_only_acp import AcpAgent  # deferred: its SDK takes a second to load

    return AcpAgent(
        choice,
        Budget(block.task_usd, block.task_tokens, 0, 0, None),  # nothing is spent yet
        share,
        workspaces,
        worktree,
        scratch,
        say,
        env,
    )
