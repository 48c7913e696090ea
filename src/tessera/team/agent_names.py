"""Suggest the right command to a user who passes a team agent's name to `tessera wake`.

That command expects the name of a repository, not of an agent.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.git import worktrees
from tessera.repository.roots import root_of
from tessera.team.agents.live import listing
from tessera.team.supervisor import specs


def how_to_reach(name: str, directory: Path) -> str | None:
    """Return a hint that tells the user how to talk to the agent `name` or give it a task.

    Return None if the team in `directory` has no such agent.
    """
    root = root_of(directory) or next(
        (path for path in (directory, *directory.parents) if (path / config.FILE).exists()), None
    )
    if root is None:
        return None
    agent = None
    with suppress(InvalidRequest, OSError):  # a live session can run without the file
        agent = dict(specs.named_agents(config.read(root / config.FILE))).get(name)
    reason = f"{name} is an agent of this team, but wakes are sent to repositories."
    if (agent is not None and agent.live) or any(entry.name == name for entry in listing.entries(root)):
        return f"{reason} To talk to it: tessera open {worktrees.name_of(name)}"
    if agent is None:
        return None
    return f'{reason} It takes only tasks: tessera enqueue {agent.all_queues[0]} "What to do"'
