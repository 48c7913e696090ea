"""Print the history of one seed, or check a range of seeds."""

import argparse
import logging
import sys

from tests.system.simulation.seeds import simulate

PROGRESS_SEEDS = 100


def check_range(seeds: range) -> int:
    """Print each failure and some progress. Return the number of failures."""
    failures = 0
    seconds = 0.0
    for done, seed in enumerate(seeds, 1):
        outcome = simulate(seed)
        seconds += outcome.seconds
        if outcome.failure:
            failures += 1
            sys.stdout.write(f"{outcome.command}  # {outcome.failure.splitlines()[-1]}\n")
        if done % PROGRESS_SEEDS == 0 or done == len(seeds):
            sys.stdout.write(f"{done} seeds, {seconds / 3600:.1f} simulated hours, {failures} failed\n")
    return failures


parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
parser.add_argument("seed", type=int)
parser.add_argument("--count", type=int, help="check this many seeds, and print only the failures")
arguments = parser.parse_args()
logging.disable()  # the workers' warnings about the injected faults
if arguments.count:
    sys.exit(check_range(range(arguments.seed, arguments.seed + arguments.count)) > 0)
outcome = simulate(arguments.seed)
sys.stdout.write(f"{outcome}\n")
sys.exit(bool(outcome.failure))
