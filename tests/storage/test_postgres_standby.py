"""Commits that wait for a standby which does not confirm them: what is answered, what goes on, what ends."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

import tessera
from tessera.core.clock_and_chance import real_runtime
from tessera.core.errors import Unavailable
from tessera.core.limits import PATIENCE_SECONDS_MAX, SECOND_US, STOP_SECONDS_MAX
from tests.storage.test_postgres_trouble import asked
from tests.system.chaos.cluster import Cluster, cluster, pair
from tests.system.chaos.nodes import Node

LOOK_SECONDS = 0.05


def took(act: Callable[[], object]) -> float:
    """How many seconds something takes."""
    runtime = real_runtime()
    since = runtime.elapsed_us()
    act()
    return (runtime.elapsed_us() - since) / SECOND_US


def wait_for_standbys(server: Cluster, names: str) -> None:
    """Let commits wait for the standbys of these names, and return once they do."""
    server.ask(f"alter system set synchronous_standby_names = '{names}'")
    server.ask("select pg_reload_conf()")
    while server.ask("show synchronous_standby_names") != [(names,)]:
        real_runtime().sleep(LOOK_SECONDS)


def await_its_reaper(node: Node, key: str) -> None:
    """Return when a node has just settled what was due, and commits nothing of its own for some seconds. What
    is being committed as a standby goes is told to nobody, so that looks wait for the standby, too.
    """
    first = asked(node, key, "/v1/health").json["reaper_last_run"]
    while asked(node, key, "/v1/health").json["reaper_last_run"] == first:
        real_runtime().sleep(LOOK_SECONDS)


@contextmanager
def frozen(server: Cluster) -> Iterator[None]:
    """A server all of whose processes stand still."""
    assert server.process is not None
    postmaster = psutil.Process(server.process.pid)
    family = [postmaster, *postmaster.children()]
    for one in family:
        one.suspend()
    try:
        yield
    finally:
        for one in family:
            one.resume()


def test_without_a_standby_nothing_is_written_and_looks_go_on(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """While commits wait for a standby that is not there, a node refuses what would write, in time, and has
    changed nothing; it answers looks, says in its health that it takes no writes, and ends on SIGTERM. Doctor
    names the setting. Once there is nobody to wait for, the node goes on.
    """
    with cluster() as (server, dsn):
        with tessera.open(dsn) as store:
            store.define_queue("q")
            key = store.issue_key(scopes=["admin"], effect_classes=["read", "write-internal"]).key
        node = Node("node", dsn, tmp_path)
        request.addfinalizer(lambda: node.kill() if node.is_up() else None)
        ask = {"queue": "q", "kind": "k", "brief": {}, "task_id": "t"}
        await_its_reaper(node, key)
        wait_for_standbys(server, "nobody_there")

        refused = []
        seconds = took(lambda: refused.append(asked(node, key, "/v1/tasks", ask)))
        assert PATIENCE_SECONDS_MAX - 1 < seconds < PATIENCE_SECONDS_MAX + 5
        assert (refused[0].status, refused[0].json["definite"]) == (503, True)
        assert "standby" in refused[0].json["detail"]
        counts, health = asked(node, key, "/v1/counts"), asked(node, key, "/v1/health")
        assert (counts.status, counts.json["queues"]["q"]["ready"]) == (200, 0)
        assert (health.status, health.json["db_ok"]) == (200, False)
        told = {one.subject: one for one in tessera.doctor(dsn).advice if one.level == "act"}
        assert "synchronous_standby_names" in str(told["standbys"].do)

        wait_for_standbys(server, "")
        assert asked(node, key, "/v1/tasks", ask).status == 201
        assert asked(node, key, "/v1/health").json["db_ok"]
        wait_for_standbys(server, "nobody_there")
        assert took(node.end) < STOP_SECONDS_MAX


def test_what_a_silent_standby_has_not_confirmed_is_told_to_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """A write that was committed while the standby stands still is answered 503, not definite; no look tells
    of it; what is tried after it changes nothing. When the standby goes on, the same key has the answer.
    """
    monkeypatch.setattr("tessera.storage.postgres.durability.PATIENCE_SECONDS_MAX", 1)
    with pair() as (_, standby, dsn), tessera.open(dsn) as store:
        store.define_queue("q")
        for name in ("a", "b"):
            store.enqueue(queue="q", kind="k", brief={}, task_id=name)
        lease = store.claim("q", "w")
        with frozen(standby):
            with pytest.raises(Unavailable) as unknown:
                store.submit(lease.task_id, lease.fencing_token, {}, "key")
            with pytest.raises(Unavailable, match="does not confirm") as unseen:
                store.task(lease.task_id)
            with pytest.raises(Unavailable, match="nothing was changed") as refused:
                store.claim("q", "w")
            assert not store.health().db_ok
        receipt = store.submit(lease.task_id, lease.fencing_token, {}, "key")

        assert [one.value.definite for one in (unknown, unseen, refused)] == [False, True, True]
        assert receipt.replayed
        assert store.counts().queues["q"].ready == 1
        assert store.health().db_ok


def test_a_server_that_stands_still_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """A server whose machine takes connections and bytes but which answers nothing is given up in time."""
    for module in ("connection", "workers", "readers"):
        monkeypatch.setattr(f"tessera.storage.postgres.{module}.PATIENCE_SECONDS_MAX", 1)
    with cluster() as (server, dsn), tessera.open(f"{dsn}&connect_timeout=2") as store:
        store.define_queue("q")
        assert store.counts()
        with frozen(server):
            for ask in (lambda: store.define_queue("other"), store.counts):
                with pytest.raises(Unavailable):
                    ask()
        assert store.define_queue("other").name == "other"


def test_a_server_that_turns_read_only_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    """When a server takes no writes any more, though its connections stay, a store that has it open goes over
    to the one that does: with what it writes, and with its looks.
    """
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
