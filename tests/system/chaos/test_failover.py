"""Failover to a synchronous standby after the primary is killed under load."""

from __future__ import annotations

import os
from pathlib import Path

from tests.system.chaos.checks import assert_whole
from tests.system.chaos.cluster import Cluster, pair, stand_by
from tests.system.chaos.storm import AFTER
from tests.system.chaos.town import Town, town

ROUNDS = 10 if os.environ.get("TESSERA_LONG") == "1" else 1


def fail_over(there: Town, primary: Cluster, standby: Cluster) -> None:
    """Kill the primary and promote the standby, turning off synchronous replication as it has no standby."""
    there.progress(AFTER)
    primary.kill()
    standby.promote()
    standby.ask("alter system reset synchronous_standby_names")
    standby.ask("select pg_reload_conf()")
    there.progress(4 * AFTER)


def test_n02_postgres_failover_loses_nothing(tmp_path: Path) -> None:
    """N02: nodes and workers survive a failover under load without a restart.

    Every acknowledged submit is stored once, and every receipt can be recomputed.
    """
    with pair() as (primary, standby, dsn), town(dsn, tmp_path, nodes=2, workers=3) as there:
        pids = [node.pid for node in there.nodes]
        for _ in range(ROUNDS - 1):
            fail_over(there, primary, standby)
            primary, standby = standby, primary
            stand_by(standby, primary)
        fail_over(there, primary, standby)
        there.finish()
        assert_whole(there)
        assert [node.pid for node in there.nodes] == pids
        assert all(node.is_up() for node in there.nodes)
