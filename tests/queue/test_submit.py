"""The `submit` operation."""

from __future__ import annotations

import hashlib
import json
from typing import Any

import pytest

from tessera.queue.models import Receipt, Result
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import dump, unchanged


def receipt_hash(task_id: str, token: int, ok: bool, output: object, error: str | None) -> str:
    """Compute the specification's receipt hash with the standard library."""
    document = {"task_id": task_id, "fencing_token": token, "ok": ok, "output": output, "error": error}
    text = json.dumps(document, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return hashlib.sha256(text.encode()).hexdigest()


@pytest.mark.parametrize(
    ("ok", "output", "error", "state"),
    [
        (True, {"n": 1}, None, "done"),
        (True, None, "a warning", "done"),
        (False, [1], "it broke", "ready"),
        (False, None, None, "ready"),
    ],
)
def test_the_whole_receipt(
    harness: StoreHarness, ok: bool, output: object, error: str | None, state: str
) -> None:
    """A receipt has the hash, key, time and new state. The stored result has the remaining fields."""
    lease = harness.leased()
    harness.world.pass_seconds(1)
    receipt = harness.store.submit(lease.task_id, 1, output, "key-1", ok, error)
    sha256 = receipt_hash(lease.task_id, 1, ok, output, error)
    assert receipt == Receipt(
        task_id=lease.task_id,
        fencing_token=1,
        ok=ok,
        sha256=sha256,
        idempotency_key="key-1",
        submitted_at=harness.now(),
        replayed=False,
        state=state,
    )
    (result,) = harness.store.results(lease.task_id)
    assert result == Result(
        result_id=result.result_id,
        task_id=lease.task_id,
        fencing_token=1,
        worker="w",
        ok=ok,
        output=output,
        error=error,
        sha256=sha256,
        idempotency_key="key-1",
        submitted_at=harness.now(),
    )
    assert result.result_id.startswith("r_")


def test_a_success_ends_the_task(harness: StoreHarness) -> None:
    """After a success, the task is done, has no lease and cannot be claimed again."""
    lease = harness.leased()
    harness.world.pass_seconds(1)
    harness.ok(lease)
    task = harness.store.task(lease.task_id)
    assert (task.state, task.failures, task.last_error, task.fencing_token) == ("done", 0, None, 1)
    assert (task.worker, task.claimed_at, task.expires_at, task.updated_at) == (
        None,
        None,
        None,
        harness.now(),
    )
    assert harness.counts().done == 1
    harness.world.pass_seconds(1_000)
    assert (harness.store.reap(), harness.store.claim("q", "w")) == (0, None)


def test_success_event(harness: StoreHarness) -> None:
    """One event names the lease that ended and the key, and holds no output."""
    key = harness.key()
    task_id = harness.enqueue()
    key.claim("q", "w")
    seq = harness.seq()
    key.submit(task_id, 1, {"secret": 1}, "i", error="hush")
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.worker) == ("submitted", "q", task_id, "w")
    assert (line.fencing_token, line.key_id, line.data) == (1, harness.key_id(), {"ok": True})


def test_failure_event(harness: StoreHarness) -> None:
    """A failure logs two events: the submit, and the retry or dead-lettering."""
    harness.queue("q", max_attempts=2)
    key = harness.key()
    task_id = harness.enqueue()
    seq = harness.seq()
    for token in (1, 2):
        key.claim("q", "w")
        key.submit(task_id, token, None, f"i{token}", ok=False, error="hush")
    events = [(line.type, line.data) for line in harness.log(seq) if line.type != "claimed"]
    assert events == [
        ("submitted", {"ok": False}),
        ("retry_scheduled", {"failures": 1}),
        ("submitted", {"ok": False}),
        ("dead_lettered", {"failures": 2}),
    ]
    for line in harness.log(seq):
        assert (line.queue, line.task_id, line.worker, line.key_id) == ("q", task_id, "w", harness.key_id())


@pytest.mark.parametrize("u", [0.0, 0.5, 1.0])
def test_the_backoff_of_a_failure(harness: StoreHarness, u: float) -> None:
    """A failed task waits base x 2^(failures - 1), up to the cap, times a factor from 0.5 to 1."""
    harness.world.u = u
    harness.queue("q", max_attempts=6, backoff_base_seconds=10, backoff_cap_seconds=60)
    task_id = harness.enqueue()
    for failures, ceiling in ((1, 10), (2, 20), (3, 40), (4, 60), (5, 60)):
        harness.fail(harness.claim(), f"failure {failures}")
        task = harness.store.task(task_id)
        assert (task.state, task.failures, task.last_error) == ("ready", failures, f"failure {failures}")
        delay = ceiling * (0.5 + u / 2)
        assert task.not_before == harness.after(delay)
        harness.world.pass_seconds(delay - 0.000001)
        assert harness.store.claim("q", "w") is None
        harness.world.pass_seconds(0.000001)
    harness.fail(harness.claim(), "the last")
    task = harness.store.task(task_id)
    assert (task.state, task.failures, task.last_error, task.not_before) == ("dead", 6, "the last", None)
    assert harness.counts().dead == 1


def test_the_tombstone_of_a_dead_letter(harness: StoreHarness) -> None:
    """A dead task leaves one record in `negative.knowledge` in the transaction that ends it."""
    harness.queue("q", max_attempts=1)
    lease = harness.leased(brief={"b": 1, "a": "é"}, kind="sad")
    harness.world.pass_seconds(1)
    harness.fail(lease, "broke ü")
    tables = dump(harness.path)
    ((store, key, version, value, _),) = tables["records"]
    assert (store, key, version) == ("negative.knowledge", lease.task_id, 1)
    assert tables["record_heads"] == [("negative.knowledge", lease.task_id, 1)]
    assert json.loads(value) == {
        "task_id": lease.task_id,
        "queue": "q",
        "kind": "sad",
        "failures": 1,
        "last_error": "broke ü",
        "brief_sha256": hashlib.sha256('{"a":"é","b":1}'.encode()).hexdigest(),
        "dead_at": harness.now(),
    }


REPLAYS: dict[str, dict[str, Any]] = {
    "the same": {},
    "another output": {"output": [1, 2, 3]},
    "another outcome": {"ok": False, "error": "no"},
    "another token": {"fencing_token": 77},
}


@pytest.mark.parametrize("how", REPLAYS)
@pytest.mark.parametrize("later", ["at once", "lapsed", "claimed again", "ended"])
def test_a_replay_gets_the_first_receipt(harness: StoreHarness, how: str, later: str) -> None:
    """A replay returns the first receipt and writes nothing, whatever its content or the task's state."""
    harness.queue("q", max_attempts=2)
    lease = harness.leased()
    asked = {"task_id": lease.task_id, "fencing_token": 1, "output": {"n": 1}, "idempotency_key": "i"}
    first = harness.store.submit(**asked, ok=False, error="e")
    if later != "at once":
        again = harness.claim(worker="second")
        harness.world.pass_seconds(LAPSE if later == "lapsed" else 1)
        if later == "ended":
            harness.ok(again)
    replay = unchanged(harness, harness.store.submit, **{**asked, "ok": False, "error": "e", **REPLAYS[how]})
    assert replay == Receipt(**{**{f: getattr(first, f) for f in first.__struct_fields__}, "replayed": True})


def test_a_replay_by_another_key(harness: StoreHarness) -> None:
    """Any key with access to the task can replay the receipt. Other keys learn nothing."""
    lease = harness.leased()
    harness.store.submit(lease.task_id, 1, 5, "i")
    assert unchanged(harness, harness.key().submit, lease.task_id, 1, 5, "i").replayed


def test_a_submit_unblocks_waiting_tasks(harness: StoreHarness) -> None:
    """A finished task unblocks its dependents and parent in the same transaction."""
    lease = harness.leased(task_id="p")
    (child,) = harness.store.split("p", 1, [{"brief": {}, "kind": "c"}])
    harness.enqueue(task_id="d", depends_on=[child, "p"])
    seq = harness.seq()
    harness.ok(harness.claim(kinds=["c"]))
    assert [(line.type, line.task_id) for line in harness.log(seq)][1:] == [
        ("submitted", child),
        ("parent_ready", "p"),
    ]
    dependent = harness.store.task("d")
    assert (dependent.state, dependent.pending_deps) == ("waiting", 1)
    harness.ok(harness.claim())
    last = harness.log()[-1]
    assert (last.type, last.task_id, last.fencing_token, last.key_id) == ("dependencies_met", "d", None, None)
    assert harness.state("d") == "ready"
    assert lease.task_id == "p"


def test_a_retry_unblocks_nothing(harness: StoreHarness) -> None:
    """A failure that is retried unblocks nothing."""
    harness.enqueue(task_id="first", kind="first")
    harness.enqueue(task_id="d", depends_on=["first"])
    harness.fail(harness.claim())
    assert harness.state("d") == "waiting"
