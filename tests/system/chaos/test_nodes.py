"""Two services on one database behave as one: each sees the other's changes immediately."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from time import monotonic

import psycopg
import pytest

import tessera
from tessera.core.errors import Unauthorized, Unavailable
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.queue.models import Lease, Receipt
from tessera.testing.postgres import database
from tests.server.running import FOREVER_SECONDS, BackgroundCall, serving, with_limits
from tests.storage.verified_store import LOCK_LOG
from tests.support.waiting import until
from tests.system.chaos.faults import TERMINATE_BACKENDS
from tests.system.chaos.nodes import Node
from tests.system.race.concurrency import run_concurrently, run_in_threads

LONG_LEASE = {"lease_seconds": 3_600, "heartbeat_seconds": 600}


@pytest.fixture(scope="module")
def shared(postgres: str) -> Iterator[str]:
    """The DSN of a database shared by this module. Each test uses its own queues."""
    with database(postgres) as dsn:
        yield dsn


@pytest.fixture(scope="module")
def nodes(shared: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Tessera]]:
    """Admin clients of two services on the shared database, with retries disabled."""
    directory = tmp_path_factory.mktemp("nodes")
    with tessera.open(shared) as store:
        key = store.issue_key(scopes=["admin", "store"]).key
    running = [Node(f"node-{n}", shared, directory) for n in range(2)]
    with ExitStack() as stack:
        for node in running:
            stack.callback(node.kill)
        yield [stack.enter_context(tessera.Client(node.url, key, retries=0)) for node in running]
        assert all("Traceback" not in node.log.read_text() for node in running)


def test_n05_postgres_revoked_key_is_rejected_by_all_nodes(nodes: list[Tessera]) -> None:
    """N05: a key used at both nodes and revoked at one is rejected by the other on its next request."""
    for _ in range(5):
        issued = nodes[0].issue_key(scopes=["admin"])
        holders = [node.as_key(issued.key) for node in nodes]
        assert all(holder.counts() for holder in holders)
        nodes[0].revoke_key(issued.grant.key_id)
        for holder in holders:
            with pytest.raises(Unauthorized):
                holder.counts()


def test_n06_postgres_waiting_claims_are_notified(nodes: list[Tessera], shared: str, tmp_path: Path) -> None:
    """N06: a claim waiting at a node that never polls gets a task enqueued at another."""
    nodes[0].define_queue("notified", **LONG_LEASE)
    never = dict.fromkeys(("WAIT_SECONDS_MAX", "WAITERS_TICK_SECONDS", "LISTEN_SECONDS"), FOREVER_SECONDS)
    with serving(tmp_path, "--store", shared, program=with_limits(**never)) as other:
        other.admin = nodes[0].issue_key(scopes=["admin"]).key
        for _ in range(3):
            waiting = BackgroundCall(other.claim, "notified", wait_seconds=FOREVER_SECONDS)
            other.until_waiting(1)
            task_id = nodes[0].enqueue(queue="notified", kind="k", brief={})
            assert waiting.result().json["task_id"] == task_id


def test_n07_postgres_retry_at_another_node_is_idempotent(nodes: list[Tessera]) -> None:
    """N07: a claim or submit retried at another node returns the original lease or receipt."""
    nodes[0].define_queue("lost", **LONG_LEASE)
    ids = [nodes[0].enqueue(queue="lost", kind="k", brief={}) for _ in range(2)]
    leases = [node.claim("lost", "w", idempotency_key="lost-claim") for node in nodes]
    assert leases[0] is not None
    assert leases[0] == leases[1]
    held = (leases[0].task_id, leases[0].fencing_token)
    receipts = [node.submit(*held, {"by": n}, "lost-submit") for n, node in enumerate(nodes)]

    assert [receipt.replayed for receipt in receipts] == [False, True]
    assert receipts[0].sha256 == receipts[1].sha256
    assert [len(nodes[1].results(task_id)) for task_id in ids] == [1, 0]


def test_n07_postgres_concurrent_duplicates_apply_once(nodes: list[Tessera]) -> None:
    """N07: an enqueue, claim or submit sent to both nodes simultaneously takes effect once."""
    nodes[0].define_queue("twice", **LONG_LEASE)
    for number in range(10):
        task_id = f"twice-{number}"
        key = f"twice:{number}"
        spec = {"queue": "twice", "kind": "k", "brief": {}, "task_id": task_id}
        assert run_in_threads(4, lambda n, spec=spec: nodes[n % 2].enqueue(spec)) == [task_id] * 4
        nodes[0].enqueue(queue="twice", kind="k", brief={}, priority=-1)  # must stay unclaimed
        leases = run_in_threads(4, lambda n, key=key: nodes[n % 2].claim("twice", "w", idempotency_key=key))
        assert {(lease.task_id, lease.fencing_token) for lease in leases} == {(task_id, 1)}
        receipts = run_in_threads(
            4, lambda n, task_id=task_id, key=key: nodes[n % 2].submit(task_id, 1, {"by": n}, key)
        )
        assert len({receipt.sha256 for receipt in receipts}) == 1
        assert [receipt.replayed for receipt in receipts].count(False) == 1
        assert len(nodes[0].results(task_id)) == 1


def test_n08_postgres_clock_skew_expires_no_lease(shared: str) -> None:
    """N08: a node whose clock is two hours off neither expires live leases nor issues expired ones.

    All nodes use the database's clock.
    """
    real = real_runtime()
    with ExitStack() as stack:
        stores = [
            stack.enter_context(
                tessera.open(shared, runtime=replace(real, now_us=lambda by=by: real.now_us() + by))
            )
            for by in (0, 7_200_000_000, -7_200_000_000)
        ]
        stores[0].define_queue("skew", lease_seconds=600, heartbeat_seconds=300)
        for issuer in stores:
            task_id = issuer.enqueue(queue="skew", kind="k", brief={})
            lease = issuer.claim("skew", "w")
            assert isinstance(lease, Lease)
            for other in stores:
                other.reap()
                assert other.claim("skew", "thief") is None
                other.heartbeat(task_id, lease.fencing_token)
            assert issuer.submit(task_id, lease.fencing_token, {}, f"skew:{task_id}").ok


def test_n09_postgres_concurrent_reapers_expire_a_lease_once(shared: str) -> None:
    """N09: when nodes reap and claim concurrently, each expired lease causes one failure and one new
    lease.
    """
    with ExitStack() as stack:
        stores = [stack.enter_context(tessera.open(shared)) for _ in range(4)]
        quick = {"lease_seconds": 10, "heartbeat_seconds": 1, "miss_limit": 1, "backoff_base_seconds": 0}
        stores[0].define_queue("lapse", **quick)
        ids = stores[0].enqueue_batch([{"queue": "lapse", "kind": "k", "brief": {}}] * 40)
        first = stores[0].claim_batch("lapse", "gone", 40)
        due = max(lease.expires_at for lease in first)
        until(lambda: stores[0].health().time > due)
        stores[0].define_queue("lapse", **{**quick, **LONG_LEASE})
        reaps = [store.reap for store in stores]
        claims = [lambda store=store: store.claim_batch("lapse", "heir", 40) for store in stores]
        responses = run_concurrently([*reaps, *claims])
        reclaimed = [lease.task_id for leases in responses[4:] for lease in leases]
        reclaimed += [lease.task_id for lease in stores[0].claim_batch("lapse", "heir", 40)]

        assert sorted(reclaimed) == sorted(ids)
        assert {(task.failures, task.attempts) for task in map(stores[0].task, ids)} == {(1, 2)}
        assert stores[0].counts(recount=True).agree


def test_n10_postgres_terminated_connections_cause_no_errors(nodes: list[Tessera], shared: str) -> None:
    """N10: after all database connections are terminated, new and waiting requests succeed."""
    nodes[0].define_queue("ended", **LONG_LEASE)
    with psycopg.connect(shared, autocommit=True) as connection:
        for _ in range(3):
            waiting = BackgroundCall(nodes[1].claim, "ended", "w", wait_seconds=20)
            for node in nodes:
                node.counts()
            ended = connection.execute(f"{TERMINATE_BACKENDS} and datname = current_database()").fetchone()
            assert ended is not None
            assert ended[0] > 0
            for node in nodes:
                assert node.counts().queues["ended"].leased == 0
                assert node.health().db_ok
            task_id = nodes[0].enqueue(queue="ended", kind="k", brief={})
            lease = waiting.result()
            assert lease.task_id == task_id
            nodes[1].submit(task_id, lease.fencing_token, {}, f"ended:{task_id}")


def retry_while_unavailable(action: Callable[[], Receipt]) -> Receipt:
    """Retry an action for up to two minutes while it fails with a definite `Unavailable`."""
    end = monotonic() + 120
    while True:
        try:
            return action()
        except Unavailable as error:
            if not error.definite or monotonic() > end:
                raise


def test_n11_postgres_locked_overdue_tasks_do_not_block_claims(nodes: list[Tessera], shared: str) -> None:
    """N11: claims and the reaper skip overdue tasks that a stalled connection has locked.

    The overdue tasks are processed once the lock is released.
    """
    nodes[0].define_queue("held", **LONG_LEASE)
    late = nodes[0].enqueue(queue="held", kind="late", brief={}, delay_seconds=0.2)
    with psycopg.connect(shared, application_name="somebody else") as holder:
        holder.execute("select 1 from tasks where task_id = %s for update", (late,))
        until(lambda: nodes[0].health().time >= str(nodes[0].task(late).not_before))
        for node in nodes:
            task_id = node.enqueue(queue="held", kind="k", brief={})
            lease = BackgroundCall(node.claim, "held", "w").result()
            assert lease.task_id == task_id
            assert BackgroundCall(node.reap).result() >= 0
        holder.rollback()
    lease = nodes[1].claim("held", "w", wait_seconds=5)
    assert lease is not None
    assert lease.task_id == late


def test_n12_postgres_a_silent_node_loses_its_locks(nodes: list[Tessera], shared: str) -> None:
    """N12: other nodes disconnect a node that stalls while holding locks on rows and the event log.

    Its transaction is rolled back within seconds, and their work continues.
    """
    nodes[0].define_queue("silent", **LONG_LEASE)
    task_id = nodes[0].enqueue(queue="silent", kind="k", brief={})
    lease = nodes[0].claim("silent", "w")
    assert lease is not None
    with psycopg.connect(shared, application_name="tessera", autocommit=True) as silent:
        silent.pgconn.enter_pipeline_mode()
        for statement in ("begin", f"update tasks set priority = 1 where task_id = '{task_id}'", LOCK_LOG):
            silent.pgconn.send_query_params(statement.encode(), None)
        silent.pgconn.send_flush_request()
        silent.pgconn.flush()
        receipt = retry_while_unavailable(lambda: nodes[1].submit(task_id, 1, {}, "silent-submit"))
        silent.pgconn.finish()
    assert (receipt.ok, receipt.replayed) == (True, False)
    assert nodes[1].task(task_id).priority == 0


def test_n13_postgres_waiting_claim_gets_unlocked_task(nodes: list[Tessera], shared: str) -> None:
    """N13: a waiting claim gets the only ready task soon after another connection unlocks it.

    The unlock is a rollback, so it sends no notification.
    """
    nodes[0].define_queue("let-go", **LONG_LEASE)
    task_id = nodes[0].enqueue(queue="let-go", kind="k", brief={})
    with psycopg.connect(shared, application_name="somebody else") as holder:
        holder.execute("select 1 from tasks where task_id = %s for update", (task_id,))
        waiting = BackgroundCall(nodes[1].claim, "let-go", "w", wait_seconds=30)
        assert nodes[0].claim("let-go", "w") is None
        holder.rollback()
    assert waiting.result().task_id == task_id
