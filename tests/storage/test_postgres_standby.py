"""Tests for an unresponsive synchronous standby or server, and for failover."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, SECOND_US
from tessera.core.runtime import real_runtime
from tests.storage.node_requests import send_request
from tests.storage.server_state import POLL_SECONDS, wait_for_standbys
from tests.system.chaos.cluster import Cluster, cluster, pair
from tests.system.chaos.nodes import Node

pytestmark = pytest.mark.external


def seconds_taken(action: Callable[[], object]) -> float:
    """Return the seconds that a call takes."""
    runtime = real_runtime()
    since = runtime.elapsed_us()
    action()
    return (runtime.elapsed_us() - since) / SECOND_US


def await_its_reaper(node: Node, key: str) -> None:
    """Wait until the node's reaper has just run, so that the node commits nothing for a few seconds.

    A commit in flight when the standby disappears would make queries wait for the standby too.
    """
    first = send_request(node, key, "/v1/health").json["reaper_last_run"]
    while send_request(node, key, "/v1/health").json["reaper_last_run"] == first:
        real_runtime().sleep(POLL_SECONDS)


@contextmanager
def frozen(server: Cluster) -> Iterator[None]:
    """Suspend all of a server's processes."""
    assert server.process is not None
    postmaster = psutil.Process(server.process.pid)
    postmaster.suspend()  # first, so that it neither starts nor reaps a child
    children = postmaster.children()
    for item in children:
        item.suspend()
    try:
        yield
    finally:
        for item in (*children, postmaster):
            item.resume()


def test_a_missing_standby_blocks_writes_but_not_reads(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """Without its standby, a node rejects writes, serves reads, reports unhealthy and can stop.

    `doctor` names the setting. The node recovers once the setting is cleared.
    """
    with cluster() as (server, dsn):
        with tessera.open(dsn) as store:
            store.define_queue("q")
            key = store.issue_key(scopes=["admin"], effect_classes=["read", "write-internal"]).key
        node = Node("node", dsn, tmp_path)
        request.addfinalizer(lambda: node.kill() if node.is_up() else None)
        body = {"queue": "q", "kind": "k", "brief": {}, "task_id": "t"}
        await_its_reaper(node, key)
        wait_for_standbys(server, "nobody_there")

        refused = []
        seconds = seconds_taken(lambda: refused.append(send_request(node, key, "/v1/tasks", body)))
        assert seconds > DATABASE_WAIT_SECONDS_MAX - 1
        assert (refused[0].status, refused[0].json["definite"]) == (503, True)
        assert "standby" in refused[0].json["detail"]
        counts = send_request(node, key, "/v1/counts")
        health = send_request(node, key, "/v1/health")
        assert (counts.status, counts.json["queues"]["q"]["ready"]) == (200, 0)
        assert (health.status, health.json["db_ok"]) == (200, False)
        advice_by_subject = {item.subject: item for item in tessera.doctor(dsn).advice if item.level == "act"}
        assert "synchronous_standby_names" in str(advice_by_subject["standbys"].do)

        wait_for_standbys(server, "")
        assert send_request(node, key, "/v1/tasks", body).status == 201
        assert send_request(node, key, "/v1/health").json["db_ok"]
        wait_for_standbys(server, "nobody_there")
        assert node.end() == 0


def test_unconfirmed_writes_are_hidden(monkeypatch: pytest.MonkeyPatch) -> None:
    """A write that the standby has not confirmed has an unknown outcome and is hidden from queries.

    Later writes are rejected. Once the standby resumes, a retry with the same key replays the result.
    """
    monkeypatch.setattr("tessera.storage.postgres.durability.DATABASE_WAIT_SECONDS_MAX", 1)
    with pair() as (_, standby, dsn), tessera.open(dsn) as store:
        store.define_queue("q")
        for name in ("a", "b"):
            store.enqueue(queue="q", kind="k", brief={}, task_id=name)
        lease = store.claim("q", "w")
        with frozen(standby):
            with pytest.raises(Unavailable) as unknown:
                store.submit(lease.task_id, lease.fencing_token, {}, "key")
            with pytest.raises(Unavailable, match="has not confirmed") as unseen:
                store.task(lease.task_id)
            with pytest.raises(Unavailable, match="nothing was changed") as refused:
                store.claim("q", "w")
            assert not store.health().db_ok
        receipt = store.submit(lease.task_id, lease.fencing_token, {}, "key")

        assert [item.value.definite for item in (unknown, unseen, refused)] == [False, True, True]
        assert receipt.replayed
        assert store.counts().queues["q"].ready == 1
        assert store.health().db_ok


def test_a_frozen_server_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """Requests time out if the server's host accepts connections but the server never responds."""
    for module in ("write_queue", "readers"):
        monkeypatch.setattr(f"tessera.storage.postgres.{module}.DATABASE_WAIT_SECONDS_MAX", 1)
    monkeypatch.setattr("tessera.storage.postgres.connection.SILENCE_SECONDS_MAX", 0.1)
    monkeypatch.setattr("tessera.storage.postgres.connection.CONNECT_SECONDS_MAX", 2)
    with cluster() as (server, dsn), tessera.open(f"{dsn}&connect_timeout=2") as store:
        store.define_queue("q")
        assert store.counts()
        with frozen(server):
            for request in (lambda: store.define_queue("other"), store.counts):
                with pytest.raises(Unavailable):
                    request()
        assert store.define_queue("other").name == "other"


def test_failover_from_a_read_only_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reads and writes move to the new primary when the old one becomes read-only but stays connected."""
    with pair() as (primary, standby, dsn), tessera.open(dsn) as store:
        store.define_queue("q")
        assert store.counts()
        primary.ask("alter system set default_transaction_read_only = on")
        primary.ask("select pg_reload_conf()")
        standby.promote()
        standby.ask("alter system reset synchronous_standby_names")
        standby.ask("select pg_reload_conf()")
        with tessera.open(dsn) as other:
            other.enqueue(queue="q", kind="k", brief={}, task_id="there")

        assert store.task("there").state == "ready"
        assert store.claim("q", "w").task_id == "there"
