"""Measure the time that the sandbox adds to starting a task under `tessera work`. The target is 100 ms.

    python -m benchmarks.sandbox [ROUNDS]

A task's start lasts from its claim to the first line of its agent, which is a shell command. It includes
creating the worktree and, in the second column, a setup command that does nothing. Each round runs every
variant once, so that a change in the machine's load affects all of them.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from tessera.core.timestamps import instant_us
from tessera.repository import config
from tessera.repository.sandbox.sandbox import Sandbox, SandboxUnavailable
from tests.support.team.project import Project

TASKS = 5  # for each start of a worker
OFF = "off"
VARIANTS: dict[str, dict[str, object]] = {
    OFF: {"enabled": False},
    "bubblewrap, default network": {"backend": "bubblewrap"},
    "bubblewrap, open network": {"backend": "bubblewrap", "network": "open"},
    "bubblewrap, no network": {"backend": "bubblewrap", "network": "none"},
    "bubblewrap, listed hosts": {"backend": "bubblewrap", "network": ("pypi.org", "localhost:5432")},
    "landlock, open network": {"backend": "landlock", "network": "open"},
    "wrapper that does nothing": {"wrapper": ("env",), "network": "open"},
}
WORKSPACES: dict[str, dict[str, str]] = {"agent only": {}, "setup and agent": {"setup": "true"}}
_AGENT = ("date", "+%s%6N")  # prints the time in microseconds


def measure(sandbox: Mapping[str, object], workspace: Mapping[str, str]) -> list[float]:
    """Run one worker, and return the milliseconds that each of its tasks took to start."""
    with TemporaryDirectory() as directory, closing((project := Project(Path(directory))).store):
        project.write_config(sandbox=sandbox, workspace=workspace)
        for number in range(TASKS):
            project.task(f"t{number}")
        project.run(*f"work fixes --worker w --drain --worktree --config {config.FILE} --".split(), *_AGENT)
        return [
            (int(project.outputs(event.task_id)[0]["answer"]) - instant_us(event.at)) / 1_000
            for event in project.store.events(limit=1_000)
            if event.type == "claimed" and event.task_id
        ]


def is_available(name: str) -> bool:
    """Return True if this machine supports a variant. Otherwise print the reason."""
    try:
        Sandbox.open(config.Sandbox(**VARIANTS[name]), print)
    except SandboxUnavailable as error:
        print(f"not measured: {name} ({'; '.join(error.problems)})")
        return False
    return True


def main(rounds: int = 3) -> None:
    """Print each variant's median, and its difference from the median without a sandbox."""
    names = list(filter(is_available, VARIANTS))
    starts: dict[tuple[str, str], list[list[float]]] = defaultdict(list)
    for number in range(rounds):
        print(f"round {number + 1} of {rounds}", file=sys.stderr)
        for name in names:
            for column, workspace in WORKSPACES.items():
                starts[name, column].append(measure(VARIANTS[name], workspace))

    def cell(name: str, column: str, tasks: slice) -> str:
        on, off = (median(ms for run in starts[key, column] for ms in run[tasks]) for key in (name, OFF))
        return f"{on:13.0f} ms" + (" " * 8 if name == OFF else f" ({on - off:+5.0f})")

    for title, tasks in (("a worker's later tasks", slice(1, None)), ("a worker's first task", slice(1))):
        print(f"{title:26}" + "".join(f"{column:>24}" for column in WORKSPACES))
        for name in names:
            print(f"  {name:24}" + "".join(cell(name, column, tasks) for column in WORKSPACES))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
