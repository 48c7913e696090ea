"""The runner's command line. The Makefile calls it from the root of the repository."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys

from make.runner import quick
from make.runner.groups import PROCESSES, TEST, TEST_SLOW
from make.runner.run import Run


def main() -> int:
    """Run the groups of a make target, and return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m make.runner")
    parser.add_argument("target", choices=["test", "test-slow", "quick"])
    parser.add_argument("--only", metavar="GROUP,GROUP", help="run only these groups")
    parser.add_argument("--stop", action="store_true", help="stop at the first failure")
    arguments = parser.parse_args()
    for name in ("MAKEFLAGS", "MAKELEVEL"):  # checks and tests run make too, and expect its defaults
        os.environ.pop(name, None)

    if arguments.target == "quick":
        groups = quick.select(quick.changed_files())
    else:
        groups = TEST if arguments.target == "test" else TEST_SLOW
    names = [group.name for group in groups]
    chosen = arguments.only.split(",") if arguments.only else names
    if unknown := [name for name in chosen if name not in names]:
        parser.error(f"unknown group {unknown[0]!r}; choose from {', '.join(names)}")
    if quick.WITH_TOOLS in chosen and subprocess.call(["make", "--silent", "--jobs=8", "test-tools"]):
        return 1
    run = Run(arguments.target, [group for group in groups if group.name in chosen])
    return run.execute(PROCESSES, stop_early=arguments.stop)


if __name__ == "__main__":
    sys.exit(main())
