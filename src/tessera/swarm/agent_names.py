"""How an agent is reached whose name was given where that of a repository belongs."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.swarm import config as swarm_file
from tessera.swarm.git import worktrees
from tessera.swarm.open_session import root_of
from tessera.swarm.runners.live import listing
from tessera.swarm.supervisor import parts


def how_to_reach(name: str, folder: Path) -> str | None:
    """What to do in place of a wake, if the swarm around that folder has an agent of that name."""
    root = root_of(folder) or next(
        (one for one in (folder, *folder.parents) if (one / swarm_file.FILE).exists()), None
    )
    if root is None:
        return None
    agent = None
    with suppress(InvalidRequest, OSError):  # live sessions also run without that file
        agent = dict(parts.named_agents(swarm_file.read(root / swarm_file.FILE))).get(name)
    what = f"{name} is an agent of this swarm, and a wake goes to a repository."
    if (agent is not None and agent.live) or any(entry.name == name for entry in listing.entries(root)):
        return f"{what} To talk to it: tessera open {worktrees.name_of(name)}"
    if agent is None:
        return None
    return f"""{what} It takes only tasks: tessera enqueue {agent.all_queues[0]} code '{{"do": "..."}}'"""
