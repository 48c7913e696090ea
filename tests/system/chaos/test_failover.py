"""Failover to a synchronous standby after the primary is killed under load."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.system.chaos.checks import assert_consistent
from tests.system.chaos.cluster import Cluster, attach_standby, pair
from tests.system.chaos.deployment import Deployment, running_deployment
from tests.system.chaos.faults import SUBMITS_PER_STEP

ROUNDS = 10 if os.environ.get("TESSERA_LONG") == "1" else 1


def fail_over(deployment: Deployment, primary: Cluster, standby: Cluster) -> None:
    """Kill the primary and promote the standby, turning off synchronous replication as it has no standby."""
    deployment.wait_for_submits(SUBMITS_PER_STEP)
    primary.kill()
    standby.promote()
    standby.ask("alter system reset synchronous_standby_names")
    standby.ask("select pg_reload_conf()")
    deployment.wait_for_submits(4 * SUBMITS_PER_STEP)


@pytest.mark.external
def test_n02_postgres_failover_loses_nothing(tmp_path: Path) -> None:
    """N02: nodes and workers survive a failover under load without a restart.

    Every acknowledged submit is stored once, and every receipt can be recomputed.
    """
    with (
        pair() as (primary, standby, dsn),
        running_deployment(dsn, tmp_path, nodes=2, workers=3) as deployment,
    ):
        pids = [node.pid for node in deployment.nodes]
        for _ in range(ROUNDS - 1):
            fail_over(deployment, primary, standby)
            primary, standby = standby, primary
            attach_standby(standby, primary)
        fail_over(deployment, primary, standby)
        deployment.finish()
        assert_consistent(deployment)
        assert [node.pid for node in deployment.nodes] == pids
        assert all(node.is_up() for node in deployment.nodes)
