"""The runner's command line. The Makefile calls it from the root of the repository."""

from __future__ import annotations

import argparse
import os
import sys
from dataclasses import replace

from make.runner import quick, shards
from make.runner.groups import PROCESSES, Tests
from make.runner.run import Run
from make.runner.targets import LEFT_OUT, TARGETS


def main() -> int:
    """Run the groups of a make target, and return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m make.runner")
    parser.add_argument("target", choices=[*TARGETS, "quick"])
    parser.add_argument("--only", metavar="GROUP,GROUP", help="run only these groups")
    parser.add_argument("--stop", action="store_true", help="stop at the first failure")
    parser.add_argument("--shard", metavar="NUMBER/COUNT", help="run only this shard of each group")
    arguments = parser.parse_args()
    for name in ("MAKEFLAGS", "MAKELEVEL"):  # checks and tests run make too, and expect its defaults
        os.environ.pop(name, None)

    groups = quick.select(quick.changed_files()) if arguments.target == "quick" else TARGETS[arguments.target]
    names = [group.name for group in groups]
    chosen = arguments.only.split(",") if arguments.only else names
    if unknown := [name for name in chosen if name not in names]:
        parser.error(f"`make {arguments.target}` has no group {unknown[0]!r}; it has {', '.join(names)}")
    if arguments.shard:
        try:
            shards.parse(arguments.shard)
        except ValueError as error:
            parser.error(str(error))
        groups = [
            replace(each, shard=arguments.shard) if isinstance(each, Tests) else each for each in groups
        ]
    run = Run(arguments.target, [group for group in groups if group.name in chosen])
    status = run.execute(PROCESSES, stop_early=arguments.stop)
    if status == 0 and arguments.target in ("test", "quick"):
        print(LEFT_OUT)
    return status


if __name__ == "__main__":
    sys.exit(main())
