"""T29: data is removed after its retention period, and removed tasks keep verifiable receipts.

A service also removes expired data in the background, so `remove_expired` may find part of it already gone.
"""

from __future__ import annotations

import hashlib
from base64 import b64encode
from typing import Any

from conformance.audit import audit
from conformance.bench import Bench
from tessera.models import KeptReceipt, RemovedTaskView


def merkle_root(task: RemovedTaskView, receipt: KeptReceipt) -> bytes:
    """Compute the Merkle root from an inclusion proof, following RFC 9162 section 2.1.3.2."""
    words = f"{task.task_id} {receipt.fencing_token} {receipt.state} {receipt.at} {receipt.sha256 or '-'}"
    found, index, last = hashlib.sha256(b"\0" + words.encode()).digest(), receipt.leaf, task.size - 1
    for sibling in map(bytes.fromhex, receipt.proof):
        if index & 1 or index == last:
            found = hashlib.sha256(b"\1" + sibling + found).digest()
            while index and not index & 1:
                index, last = index >> 1, last >> 1
        else:
            found = hashlib.sha256(b"\1" + found + sibling).digest()
        index, last = index >> 1, last >> 1
    assert last == 0
    return found


def test_removed_task_keeps_its_guarantees(bench: Bench) -> None:
    """A removed task still replays its receipt, reserves its id and rejects stale tokens.

    Its costs are kept, and its receipts verify against the signed root. Tasks that unfinished work depends on
    are not removed.
    """
    client, queue, other = bench.client, bench.queue(max_attempts=1), bench.queue()
    done, needed = bench.enqueue(queue), bench.enqueue(queue)
    waiting = bench.enqueue(other, depends_on=[needed])
    lease = bench.claim(queue)
    client.register_job(done, lease.fencing_token, f"job-{done}", "muse")
    client.update_job(f"job-{done}", "completed", {}, 0.25)
    receipt = client.submit(done, lease.fencing_token, {"n": 1}, f"key-{done}")
    bench.ok(bench.claim(queue), {"needed": True})
    dead = bench.enqueue(queue)
    bench.fail(bench.claim(queue))
    parent = bench.enqueue(queue)
    client.split(parent, bench.claim(queue).fencing_token, [{"brief": {}}])
    (child,) = client.task(parent).children
    for _ in (child, parent):
        bench.ok(bench.claim(queue))
    newest = bench.enqueue(other, priority=-1)
    bench.enqueue(last := bench.queue())
    bench.ok(bench.claim(last))  # the newest result is always kept, so that its id is not reused
    costs = client.costs(queue)

    assert client.expired("tasks", queue, 0).number == 5
    assert client.set_retention("tasks", queue, 0).days == 0
    client.remove_expired()
    assert {task.task_id for task in bench.tasks(queue)} == {needed}
    assert client.costs(queue) == costs
    again = client.submit(done, 9, None, receipt.idempotency_key)
    assert (again.replayed, again.sha256, again.submitted_at) == (True, receipt.sha256, receipt.submitted_at)
    for task_id in (done, dead, parent, child):
        assert client.enqueue(queue=queue, kind="work", brief={}, task_id=task_id) == task_id
        with bench.refused("not_found"):
            client.task(task_id)
        with bench.refused("stale_lease"):
            client.heartbeat(task_id, 1)
        with bench.refused("stale_lease"):
            client.submit(task_id, 1, None, f"another-{task_id}")
        view = client.removed_task(task_id)
        assert (view.task_id, view.queue) == (task_id, queue)
        for item in view.receipts:
            assert b64encode(merkle_root(view, item)).decode() == view.signed_root.splitlines()[2]
    bench.idle(queue)
    with bench.refused("idempotency_conflict", newest):
        client.submit(newest, 1, None, receipt.idempotency_key)
    lease = bench.claim(other)
    assert (lease.task_id, lease.dependencies[0].output) == (waiting, {"needed": True})
    audit(bench)


def test_each_data_type_has_its_own_retention(bench: Bench) -> None:
    """Outputs, events, feed items and old versions each have their own retention period.

    Nothing is removed unless a period is set.
    """
    client, queue, name = bench.client, bench.queue(), bench.name("kept")
    task_id = bench.enqueue(queue)
    receipt = bench.ok(bench.claim(queue), {"long": "text"})
    for version in range(3):
        client.put_record(name, "key", version, version or None)
        client.publish_feed(name, version)
    client.define_bucket(name)
    first = client.put_object(name, "key", b"first of " + name.encode())
    client.put_object(name, "key", b"second", expected_version=1)
    blob = client.put_blob(b"third")
    client.put_object(name, "key", b"third", expected_version=2)
    client.put_object(name, "key", b"fourth", expected_version=3)
    assert client.remove_expired() == 0

    terms: list[tuple[str, str]] = [("outputs", queue), ("items", name), ("records", name), ("objects", name)]
    assert [client.expired(what, target, 0).number for what, target in terms] == [1, 2, 2, 3]
    for what, target in terms:
        client.set_retention(what, target, 0)
    assert client.remove_expired() <= 1 + 2 + 2 + 3
    (result,) = client.results(task_id)
    assert (result.output, result.sha256, result.error) == (
        None,
        receipt.sha256,
        "removed by retention: its receipt is kept",
    )
    assert [item.payload for item in client.poll_feed(name).items] == [2]
    assert [entry.version for entry in client.record_history(name, "key").versions] == [3]
    assert [entry.version for entry in client.object_history(name, "key").versions] == [4]
    assert client.get_blob(blob) == b"third"
    with bench.refused("not_found"):
        client.get_blob(first.sha256)
    assert client.expired("events", queue, 0).number > 0
    client.set_retention("events", queue, 0)
    client.remove_expired()
    assert [event.type for event in bench.log() if event.queue == queue and event.task_id] == []
    periods: Any = {(entry.what, entry.name): entry.days for entry in client.retention().terms}
    assert periods["records", name] == 0
    for what, target in [*terms, ("events", queue)]:
        assert client.set_retention(what, target, None).days is None
