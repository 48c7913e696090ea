"""Compare the time that `tessera up` needs to land twenty ready branches, in batches and one at a time.

    python -m benchmarks.merge_queue [CHECK_SECONDS]

The time includes starting the team and the preflight, which runs the check once.
"""

from __future__ import annotations

import sys
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.team.landings import RecordedCheck, finish, independent
from tests.support.team.project import Project

BRANCHES = 20


def measure(check_seconds: float, *, broken: bool, **landing: int) -> tuple[float, int]:
    """Return the seconds and the check runs until all branches have landed. An agent repairs a broken one."""
    with TemporaryDirectory() as directory:
        project = Project(Path(directory))
        branches = independent(BRANCHES)
        check = RecordedCheck(Path(directory), f"sleep {check_seconds}; test ! -e broken")
        project.write_config({"command": "rm broken"}, landing={"check": check.command, **landing})
        if broken:
            branches["t013"]["broken"] = "text"
        with closing(project.store):
            finish(project, branches)
        started = time.monotonic()
        project.run("up", "--drain")
        return time.monotonic() - started, check.runs


def main(check_seconds: float = 3) -> None:
    """Print the times and their ratio, without and with a broken branch."""
    print(f"{BRANCHES} branches, a check of {check_seconds:g} s")
    for label, broken in (("all pass", False), ("one is broken", True)):
        single, single_runs = measure(check_seconds, broken=broken, batch=1)
        batched, batched_runs = measure(check_seconds, broken=broken)
        print(
            f"{label:14} batch = 1: {single:5.1f} s, {single_runs} checks   "
            f"default: {batched:5.1f} s, {batched_runs} checks   {single / batched:.1f} times as fast"
        )


if __name__ == "__main__":
    main(*map(float, sys.argv[1:]))
