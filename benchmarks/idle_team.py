"""Measure Tessera's CPU usage with twenty idle agents, excluding the agent programs themselves.

    python -m benchmarks.idle_team [SECONDS]

Runs `tessera up` with the test suite's copy of Claude Code (`make agent-programs`). Twenty live sessions need
about 6 GB of memory.
"""

from __future__ import annotations

import sys
import time
from contextlib import closing, suppress

import psutil

from tests.system.agents.homes import Home
from tests.system.agents.model import Model

AGENTS = 20


def used_seconds(supervisor: psutil.Process) -> float:
    """Return the CPU time of `tessera up`, its components, their exited children and the tmux servers."""
    ours = [supervisor, *supervisor.children()]
    for process in supervisor.children(recursive=True):
        with suppress(psutil.Error):
            ours += [process] if process.name().startswith("tmux: server") else []
    return sum(sum(process.cpu_times()[:4]) for process in ours)


def share(seconds: float, *options: str) -> float:
    """Return the fraction of a core used over `seconds`, after an equally long warm-up."""
    with closing(Model()) as model, closing(Home(model)) as home:
        home.env["TESSERA_PORT"] = "0"
        # exclude the wake service from the measurement
        (home.path / ".config" / "gita" / "repos.csv").unlink()
        home.run("tessera", "init", "--agent", "claude", "--count", str(AGENTS), *options)
        supervisor = psutil.Process(home.start("tessera", "up").pid)
        time.sleep(seconds)
        before = used_seconds(supervisor)
        time.sleep(seconds)
        used = used_seconds(supervisor) - before
        home.run("tessera", "down")
        return used / seconds


def main(seconds: float = 60) -> None:
    """Print the CPU usage with one process per task and with live sessions."""
    print(f"{AGENTS} agents, a process for each task  {share(seconds):6.2%} of a core   (goal: below 2%)")
    print(f"{AGENTS} live sessions                    {share(seconds, '--live'):6.2%}")


if __name__ == "__main__":
    main(*map(float, sys.argv[1:]))
