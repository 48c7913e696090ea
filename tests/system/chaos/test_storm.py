"""Kill and freeze nodes, workers and the database under load.

The default run is short. `make chaos BACKEND=store` or `BACKEND=postgres` runs for minutes. Set
TESSERA_CHAOS_SEED to repeat the fault order of an earlier run.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.system.chaos import faults
from tests.system.chaos.checks import assert_consistent
from tests.system.chaos.cluster import cluster
from tests.system.chaos.deployment import running_deployment

pytestmark = pytest.mark.slow

LONG = os.environ.get("TESSERA_LONG") == "1"
SEEDS = [int(os.environ.get("TESSERA_CHAOS_SEED", 7))]


@pytest.mark.parametrize("seed", SEEDS)
def test_n01_store_one_node_on_a_file(tmp_path: Path, seed: int) -> None:
    """N01: repeatedly killing and freezing a SQLite service and its workers loses and duplicates nothing.

    Counts match a recount, every receipt can be recomputed, and a reader of the event log sees no gaps.
    """
    workers, rounds = (16, 20) if LONG else (3, 1)
    with running_deployment(str(tmp_path / "store.db"), tmp_path, nodes=1, workers=workers) as deployment:
        faults.inject(deployment, faults.SQLITE_FAULTS, rounds, seed)
        deployment.finish()
        assert_consistent(deployment)


@pytest.mark.parametrize("seed", SEEDS)
def test_n01_postgres_nodes_on_one_database(tmp_path: Path, seed: int) -> None:
    """N01: killing and freezing PostgreSQL nodes and their workers loses and duplicates nothing.

    Connections are also terminated, and the database is restarted after a shutdown or a crash.
    """
    nodes, workers, rounds = (3, 16, 10) if LONG else (2, 4, 1)
    with cluster() as (server, dsn), running_deployment(dsn, tmp_path, nodes, workers, server) as deployment:
        faults.inject(deployment, faults.POSTGRES_FAULTS, rounds, seed)
        deployment.finish()
        assert_consistent(deployment)
