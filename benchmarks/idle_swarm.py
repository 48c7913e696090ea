"""What twenty agents without a task cost, beside their own programs: Tessera's share of one core.

    python -m benchmarks.idle_swarm [SECONDS]

It runs `tessera up` with the Claude Code of the tests (`make agent-programs`). Twenty live sessions take some
6 GB of memory.
"""

from __future__ import annotations

import sys
import time
from contextlib import closing, suppress

import psutil

from tests.system.agents.homes import Home
from tests.system.agents.model import Model

AGENTS = 20


def used_seconds(swarm: psutil.Process) -> float:
    """The processor time of `tessera up`, of its parts with their ended children, and of their terminals."""
    ours = [swarm, *swarm.children()]
    for one in swarm.children(recursive=True):
        with suppress(psutil.Error):
            ours += [one] if one.name().startswith("tmux: server") else []
    return sum(sum(one.cpu_times()[:4]) for one in ours)


def share(seconds: float, *options: str) -> float:
    """The share of a core over so many seconds, after as many for the start."""
    with closing(Model()) as model, closing(Home(model)) as home:
        home.env["TESSERA_PORT"] = "0"
        (home.path / ".config" / "gita" / "repos.csv").unlink()  # the wake service is no part of the agents
        home.run("tessera", "init", "--agent", "claude", "--count", str(AGENTS), *options)
        swarm = psutil.Process(home.start("tessera", "up").pid)
        time.sleep(seconds)
        before = used_seconds(swarm)
        time.sleep(seconds)
        used = used_seconds(swarm) - before
        home.run("tessera", "down")
        return used / seconds


def main(seconds: float = 60) -> None:
    """Print both kinds."""
    print(f"{AGENTS} agents, a process for each task  {share(seconds):6.2%} of a core   (below 2%)")
    print(f"{AGENTS} live sessions                    {share(seconds, '--live'):6.2%}")


if __name__ == "__main__":
    main(*map(float, sys.argv[1:]))
