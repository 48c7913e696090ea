"""Faults to inject into a running deployment. Each function causes one fault and then ends it."""

from __future__ import annotations

import os
import random
import signal
from collections.abc import Callable

from tests.system.chaos.deployment import TIMEOUT_SECONDS, Deployment

SUBMITS_PER_STEP = 10  # submits to wait for between faults, and while a process is down
# The longest that a node stays frozen. In the short run, it resumes before all its clients time out.
FREEZE_SECONDS = TIMEOUT_SECONDS if os.environ.get("TESSERA_LONG") == "1" else 6
# Terminates every client connection except the one that runs this statement.
TERMINATE_BACKENDS = """select count(pg_terminate_backend(pid)) from pg_stat_activity
              where backend_type = 'client backend' and pid <> pg_backend_pid()"""

Fault = Callable[[Deployment, random.Random], None]


def kill_worker(deployment: Deployment, rng: random.Random) -> None:
    """Kill a random worker and start a replacement."""
    deployment.kill_worker(rng.choice(deployment.workers))
    deployment.add_worker()


def freeze_worker(deployment: Deployment, rng: random.Random) -> None:
    """Freeze a worker so that its task may be reassigned, then let it continue with its old token."""
    worker = rng.choice(deployment.workers)
    worker.signal(signal.SIGSTOP)
    deployment.wait_for_submits(3 * SUBMITS_PER_STEP)
    worker.signal(signal.SIGCONT)


def kill_node(deployment: Deployment, rng: random.Random) -> None:
    """Kill a node, let any other nodes make progress, then restart it."""
    node = rng.choice(deployment.nodes)
    node.kill()
    if len(deployment.nodes) > 1:
        deployment.wait_for_submits(SUBMITS_PER_STEP)
    node.start()


def freeze_node(deployment: Deployment, rng: random.Random) -> None:
    """Freeze a node with the locks it holds, and let any other nodes make progress before it resumes."""
    node = rng.choice(deployment.nodes)
    node.signal(signal.SIGSTOP)
    if len(deployment.nodes) > 1:
        deployment.wait_for_submits(SUBMITS_PER_STEP, FREEZE_SECONDS)
    node.signal(signal.SIGCONT)


def terminate_connections(deployment: Deployment, rng: random.Random) -> None:
    """Terminate all database connections of the nodes."""
    assert deployment.cluster is not None
    ((ended,),) = deployment.cluster.ask(TERMINATE_BACKENDS)
    assert ended > 0


def restart_database(deployment: Deployment, rng: random.Random) -> None:
    """Restart the database after a fast shutdown, an immediate shutdown or SIGKILL."""
    assert deployment.cluster is not None
    how = rng.choice((signal.SIGINT, signal.SIGQUIT, None))
    if how is None:
        deployment.cluster.kill()
    else:
        deployment.cluster.end(how)
    deployment.cluster.start()


SQLITE_FAULTS: tuple[Fault, ...] = (kill_worker, kill_node, freeze_worker, freeze_node)
POSTGRES_FAULTS: tuple[Fault, ...] = (*SQLITE_FAULTS, terminate_connections, restart_database)


def inject(deployment: Deployment, faults: tuple[Fault, ...], rounds: int, seed: int) -> None:
    """Inject each fault once per round in an order derived from `seed`, waiting for progress after each."""
    rng = random.Random(seed)
    deployment.wait_for_submits(SUBMITS_PER_STEP)
    for _ in range(rounds):
        for fault in rng.sample(faults, len(faults)):
            fault(deployment, rng)
            deployment.wait_for_submits(SUBMITS_PER_STEP)
