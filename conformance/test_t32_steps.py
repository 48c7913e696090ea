"""T32: a recorded step is kept once, verbatim and under a live lease, and follows its task."""

from __future__ import annotations

import hashlib
import json
from typing import Any

from conformance.audit import audit
from conformance.bench import PAST_SHORT, Bench, together
from tessera.models import Lease

MIB = 1 << 20


def leased(bench: Bench, **settings: Any) -> Lease:
    """Claim a new task in a new queue."""
    queue = bench.queue(**settings)
    bench.enqueue(queue)
    return bench.claim(queue)


def record(bench: Bench, lease: Lease, *keys: str, **fields: Any) -> list[str]:
    """Record a step for each key, and return the keys that already existed."""
    steps = [{"key": key, "name": "a step", **fields} for key in keys]
    return bench.client.record_steps(lease.task_id, lease.fencing_token, steps).existing


def outputs(bench: Bench, task_id: str) -> list[tuple[str, Any]]:
    """Return the key and output of each step of a task."""
    return [(step.key, step.output) for step in bench.client.steps(task_id).steps]


def test_a_stale_token_records_nothing(bench: Bench) -> None:
    """The next attempt reads the steps of an expired lease, whose holder cannot add to them."""
    old = leased(bench)
    record(bench, old, "first", output=1)
    bench.shorten(old)
    bench.pass_seconds(PAST_SHORT)
    bench.lengthen(old.queue)
    new = bench.claim(old.queue)
    with bench.refused("stale_lease", old.task_id):
        record(bench, old, "second", output="late", cost_usd=1)
    with bench.refused("stale_lease", old.task_id):
        bench.client.put_step_blob(old.task_id, old.fencing_token, b"1")
    record(bench, new, "second", output=2)
    bench.ok(new)
    with bench.refused("stale_lease", new.task_id):
        record(bench, new, "third")
    steps = bench.client.steps(new.task_id).steps
    assert [(step.key, step.output, step.attempt) for step in steps] == [("first", 1, 1), ("second", 2, 2)]
    assert bench.client.costs(queue=new.queue).total_usd == 0
    audit(bench)


def test_the_first_write_wins_and_is_charged_once(bench: Bench) -> None:
    """A repeated key changes nothing, even within one request. Steps write no events."""
    lease = leased(bench)
    usage = {"model": "a-model", "input_tokens": 7, "output_tokens": 3, "cost_usd": 0.25}
    assert record(bench, lease, "b", "b", output="first", **usage) == ["b"]
    assert record(bench, lease, "a", "b", output="second", **usage) == ["b"]
    assert outputs(bench, lease.task_id) == [("b", "first"), ("a", "second")]
    costs = bench.client.costs(queue=lease.queue)
    assert (costs.total_usd, costs.tokens, [cost.name for cost in costs.models]) == (0.5, 20, ["a-model"])
    assert bench.story(lease.task_id) == ["enqueued", "claimed"]


def test_concurrent_writes_have_one_winner(bench: Bench) -> None:
    """Each writer adds a key of its own and a shared key. One of them gets the shared key."""
    lease = leased(bench)
    existing = together(6, lambda n: record(bench, lease, "shared", f"own-{n}", output=n, cost_usd=1))
    (winner,) = [number for number, keys in enumerate(existing) if not keys]
    assert dict(outputs(bench, lease.task_id)) == {"shared": winner} | {f"own-{n}": n for n in range(6)}
    assert bench.client.costs(queue=lease.queue).total_usd == 7


def test_a_step_is_returned_verbatim(bench: Bench) -> None:
    """Key order, 1.0, large integers and NUL survive, unlike in canonical JSON."""
    lease = leased(bench)
    document = {"z": 1.0, "a": [2**80, -0.0, 0.1, "\0\ufdd0ü😀\\"], "m": {"2": None, "1": True}}
    fields = {"kind": "sleep", "error": "it failed", "duration_seconds": 0.1, "input_tokens": 2**40}
    record(bench, lease, 'k "ü"\n', output=document, detail=document, **fields)
    (step,) = bench.client.steps(lease.task_id).steps
    assert json.dumps([step.output, step.detail]) == json.dumps([document, document])
    assert {name: getattr(step, name) for name in fields} == fields
    assert record(bench, lease, step.key) == ['k "ü"\n']


def test_pages_are_limited_by_count_and_size(bench: Bench) -> None:
    """Pages continue at the cursor, and large outputs make them shorter."""
    lease, keys = leased(bench), [f"step-{number}" for number in range(12, 0, -1)]
    record(bench, lease, *keys, output="x" * (MIB // 4 - 2))
    pages = [bench.client.steps(lease.task_id, limit=2)]
    while pages[-1].more:
        pages.append(bench.client.steps(lease.task_id, after=pages[-1].cursor))
    assert [step.key for page in pages for step in page.steps] == keys
    assert (len(pages[0].steps), len(pages)) == (2, 3)
    with bench.refused("invalid_request", lease.task_id):
        record(bench, lease, "too large", output="x" * (MIB // 4 - 1))
    last = bench.client.steps(lease.task_id, after=pages[-1].cursor)
    assert (last.steps, last.cursor, last.more) == ([], pages[-1].cursor, False)


def test_a_blob_belongs_to_its_task(bench: Bench) -> None:
    """A blob can be read and used only through the task that stored it."""
    lease, other = leased(bench), leased(bench)
    data = json.dumps(lease.task_id + "x" * MIB).encode()
    sha256 = bench.client.put_step_blob(lease.task_id, lease.fencing_token, data)
    assert sha256 == hashlib.sha256(data).hexdigest()
    record(bench, lease, "large", blobs=[sha256])
    assert bench.client.put_step_blob(lease.task_id, lease.fencing_token, data) == sha256
    assert bench.client.steps(lease.task_id).steps[0].blobs == [sha256]
    assert bench.client.step_blob(lease.task_id, sha256) == data
    with bench.refused("not_found"):
        bench.client.step_blob(other.task_id, sha256)
    with bench.refused("not_found"):
        bench.client.get_blob(sha256)
    with bench.refused("invalid_request", other.task_id):
        record(bench, other, "large", blobs=[sha256])


def test_a_successor_inherits_steps_unless_it_starts_from_scratch(bench: Bench) -> None:
    """Inherited steps are not charged again. Steps that a requeue dropped never return."""
    first = leased(bench, max_attempts=1)
    sha256 = bench.client.put_step_blob(first.task_id, first.fencing_token, b"1")
    record(bench, first, "a", blobs=[sha256], cost_usd=1)
    bench.fail(first)
    bench.client.requeue(first.task_id)
    second = bench.claim(first.queue)
    assert record(bench, second, "a", "b", output=2, cost_usd=1) == ["a"]
    steps = bench.client.steps(second.task_id).steps
    assert [(step.key, step.blobs, step.inherited) for step in steps] == [
        ("a", [sha256], True),
        ("b", [], False),
    ]
    assert bench.client.step_blob(second.task_id, sha256) == b"1"
    assert outputs(bench, first.task_id) == [("a", None)]
    for from_scratch in (True, False):
        bench.fail(second)
        bench.client.requeue(first.task_id, from_scratch=from_scratch)
        second = bench.claim(first.queue)
        assert outputs(bench, second.task_id) == []
        with bench.refused("not_found"):
            bench.client.step_blob(second.task_id, sha256)
    assert bench.client.costs(queue=first.queue).total_usd == 2
    audit(bench)


def test_doubts_are_listed_in_order(bench: Bench) -> None:
    """Only internal steps with the prefix count, and the list says whether it is complete."""
    lease = leased(bench)
    record(bench, lease, "doubt:own")
    for key in ("doubt:z", "doubtful", "doubt:a"):
        record(bench, lease, key, kind="internal", output=key)
    found = bench.client.doubts(lease.task_id)
    assert ([each.text for each in found.doubts], found.more) == (["doubt:z", "doubt:a"], False)
    record(bench, lease, *(f"doubt:{number}" for number in range(99)), kind="internal")
    found = bench.client.doubts(lease.task_id)
    assert (len(found.doubts), found.more) == (100, True)
