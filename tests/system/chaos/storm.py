"""Faults to inject into a running deployment. Each function causes one fault and then ends it."""

from __future__ import annotations

import os
import random
import signal
from collections.abc import Callable

from tests.system.chaos.town import PATIENCE_SECONDS, Town

AFTER = 10  # submits to wait for between faults, and while a process is down
# The longest that a node stays frozen. In the short run, it resumes before all its clients time out.
FREEZE_SECONDS = PATIENCE_SECONDS if os.environ.get("TESSERA_LONG") == "1" else 6
# Terminates every client connection except the one that runs this statement.
BACKENDS = """select count(pg_terminate_backend(pid)) from pg_stat_activity
              where backend_type = 'client backend' and pid <> pg_backend_pid()"""

Blow = Callable[[Town, random.Random], None]


def kill_worker(town: Town, chance: random.Random) -> None:
    """Kill a random worker and start a replacement."""
    town.fire(chance.choice(town.workers))
    town.hire()


def freeze_worker(town: Town, chance: random.Random) -> None:
    """Freeze a worker so that its task may be reassigned, then let it continue with its old token."""
    worker = chance.choice(town.workers)
    worker.signal(signal.SIGSTOP)
    town.progress(3 * AFTER)
    worker.signal(signal.SIGCONT)


def kill_node(town: Town, chance: random.Random) -> None:
    """Kill a node, let any other nodes make progress, then restart it."""
    node = chance.choice(town.nodes)
    node.kill()
    if len(town.nodes) > 1:
        town.progress(AFTER)
    node.start()


def freeze_node(town: Town, chance: random.Random) -> None:
    """Freeze a node with the locks it holds, and let any other nodes make progress before it resumes."""
    node = chance.choice(town.nodes)
    node.signal(signal.SIGSTOP)
    if len(town.nodes) > 1:
        town.progress(AFTER, FREEZE_SECONDS)
    node.signal(signal.SIGCONT)


def end_backends(town: Town, chance: random.Random) -> None:
    """Terminate all database connections of the nodes."""
    assert town.cluster is not None
    ((ended,),) = town.cluster.ask(BACKENDS)
    assert ended > 0


def restart_database(town: Town, chance: random.Random) -> None:
    """Restart the database after a fast shutdown, an immediate shutdown or SIGKILL."""
    assert town.cluster is not None
    how = chance.choice((signal.SIGINT, signal.SIGQUIT, None))
    if how is None:
        town.cluster.kill()
    else:
        town.cluster.end(how)
    town.cluster.start()


ON_ONE_FILE: tuple[Blow, ...] = (kill_worker, kill_node, freeze_worker, freeze_node)
ON_A_DATABASE: tuple[Blow, ...] = (*ON_ONE_FILE, end_backends, restart_database)


def blow(town: Town, blows: tuple[Blow, ...], rounds: int, seed: int) -> None:
    """Inject each fault once per round in an order derived from `seed`, waiting for progress after each."""
    chance = random.Random(seed)
    town.progress(AFTER)
    for _ in range(rounds):
        for fault in chance.sample(blows, len(blows)):
            fault(town, chance)
            town.progress(AFTER)
