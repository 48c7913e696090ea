"""A worker process for the demo.

`work.act` contains the task logic. `tessera.Worker` handles claims, heartbeats, submits, retries, lost leases
and shutdown.

python -m examples.stdlib_swarm.worker --store URL --name NAME
"""

from __future__ import annotations

import argparse
from typing import Any, Final

import tessera
from examples.serving import exit_when_stdin_closes
from examples.stdlib_swarm.work import ACTS, Done, act
from tessera.library import Tessera
from tessera.models import Lease
from tessera.worker import Context, Worker

QUEUES: Final = ("study", "report")
LINES_MIN: Final = 250  # minimum file length for the simulated work time


def create_worker(store: Tessera, name: str, seconds_per_line: float = 0) -> Worker:
    """Create a worker for the demo's queues."""
    worker = Worker(QUEUES, store, name=name, grace_seconds=1)

    @worker.handles(*ACTS)
    def study(lease: Lease, context: Context) -> Any:
        """Return the task's output, a `Split` or a `Park`. An exception fails the attempt."""
        outcome = act(lease)
        if not isinstance(outcome, Done):
            return outcome
        if outcome.lines is not None:  # simulate the time that an agent would spend on the file
            context.wait(max(outcome.lines, LINES_MIN) * seconds_per_line)
        return outcome.output

    return worker


def main() -> None:
    """Process tasks using the API key in TESSERA_KEY, until SIGTERM or until standard input closes."""
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("--store", required=True)
    parser.add_argument("--name", required=True)
    parser.add_argument("--pace", type=float, default=0, help="simulated seconds of work per 1,000 lines")
    options = parser.parse_args()
    exit_when_stdin_closes()
    with tessera.open(options.store) as store:
        create_worker(store, options.name, options.pace / 1000).run()


if __name__ == "__main__":
    main()
