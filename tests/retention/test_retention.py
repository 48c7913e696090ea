"""The retention operations: what they remove, what they keep, and the proofs of removed tasks."""

from __future__ import annotations

import shutil
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

import tessera
import tessera.retention
from tessera.core.errors import InvalidRequest
from tessera.library import Tessera
from tessera.testing import World
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import dump, refused
from tests.system.crash.points import named_in

VERIFIERS = Path(tessera.retention.__file__).parent / "verifiers"
DAY = 86_400.0
COMMANDS = {
    "python": [sys.executable, "-I", str(VERIFIERS / "verify_receipt.py")],
    "node": ["node", str(VERIFIERS / "verify_receipt.mjs")],
}


def done(harness: StoreHarness, queue: str = "q", **fields: object) -> str:
    """Create and complete a task, and return its id."""
    lease = harness.leased(queue, **fields)
    harness.ok(lease, {"of": lease.task_id})
    return lease.task_id


def test_nothing_is_removed_without_a_period(harness: StoreHarness) -> None:
    """Nothing is removed without a retention period, or after the period is unset."""
    for _ in range(3):
        done(harness)
    harness.world.pass_seconds(4_000 * DAY)
    before = dump(harness.path)["results"]
    assert (
        harness.store.expired("tasks", "q", 30).number,
        harness.store.reap(),
        harness.store.remove_expired(),
    ) == (3, 0, 0)
    harness.store.set_retention("tasks", "*", 30)
    harness.store.set_retention("tasks", "*", None)
    assert (harness.store.remove_expired(), harness.store.retention().terms) == (0, [])
    assert dump(harness.path)["results"] == before


@pytest.mark.costly
def test_the_reaper_removes_a_little_at_a_time(harness: StoreHarness) -> None:
    """The reaper removes expired tasks page by page. A queue's own period overrides the default."""
    harness.queue("kept")
    harness.store.set_retention("tasks", "*", 30)
    harness.store.set_retention("tasks", "kept", 365)
    old = [done(harness) for _ in range(250)]
    kept = done(harness, "kept")
    harness.world.pass_seconds(20 * DAY)
    young = done(harness)
    harness.world.pass_seconds(10 * DAY - 1)
    harness.store.reap()
    assert harness.counts().done == 251
    harness.world.pass_seconds(DAY)
    assert harness.store.reap() == 0  # removals do not count as reaped
    assert (harness.counts().done, harness.state(young), harness.state(kept)) == (1, "done", "done")
    (every, own) = harness.store.retention().terms
    assert (every.removed, own.removed) == (len(old), 0)
    assert harness.store.verify().findings == []


@pytest.fixture(scope="module")
def proved(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the proof and saved results of one of 600 tasks, and the signed root."""
    directory = tmp_path_factory.mktemp("proved")
    harness = StoreHarness.at(directory / "s.db")
    store = harness.store
    for first in range(0, 600, 100):
        store.enqueue_batch(
            [{"queue": "q", "kind": "k", "brief": {}, "task_id": f"t{first + n}"} for n in range(100)]
        )
        leases = store.claim_batch("q", "w", 100)
        output = {"é": [1.5, 1e30]}
        store.submit_batch(
            [
                dict(
                    task_id=one.task_id, fencing_token=1, output=output, idempotency_key=f"own-{one.task_id}"
                )
                for one in leases
            ]
        )
    (directory / "results.json").write_bytes(msgspec.json.encode(store.results("t300")))
    store.set_retention("tasks", "q", 0)
    store.remove_expired()
    (directory / "proof.json").write_bytes(msgspec.json.encode(store.removed_task("t300")))
    (directory / "root.txt").write_text(store.retention().signed_root or "")
    store.close()
    return directory


@pytest.mark.parametrize("language", ["python", pytest.param("node", marks=pytest.mark.external)])
def test_a_proof_is_checked_without_tessera(proved: Path, language: str) -> None:
    """Each standalone verifier checks the proof, the signature and saved results, and detects tampering."""
    proof, root, results = (proved / name for name in ("proof.json", "root.txt", "results.json"))

    def run_verifier(*words: str | Path) -> tuple[int, str]:
        ran = subprocess.run(
            [*COMMANDS[language], *words], capture_output=True, text=True, timeout=60, check=False
        )
        return ran.returncode, ran.stdout + ran.stderr

    code, lines = run_verifier(proof, "--root", root, "--result", results)
    assert (code, lines.count("\n")) == (0, 3), lines
    changed = proved / f"changed-{language}"
    for path, old, new, code, expected in (
        (proof, '"state":"done"', '"state":"dead"', 1, "FAILED leaf 300"),
        (proof, '"size":', '"size":1', 1, "FAILED the root is for"),
        (proof, '"receipts":', '"others":', 2, "error:"),
    ):
        changed.write_text(path.read_text().replace(old, new, 1))
        assert (run_verifier(changed)[0], run_verifier(changed)[1].startswith(expected)) == (code, True)
    changed.write_text(results.read_text().replace("1.5", "1.25"))
    assert run_verifier(proof, "--result", changed) == (
        1,
        run_verifier(proof)[1].splitlines()[0]
        + "\nFAILED the result of t300 (fencing token 1) matches no receipt in the proof: "
        "the result was altered, or the proof is for another task\n",
    )
    changed.write_text(root.read_text().replace("\n600\n", "\n598\n"))
    assert run_verifier(proof, "--root", changed) == (
        1,
        "FAILED the root's signature does not match the public key\n",
    )
    # An empty --key, such as an unset variable, must not fall back to the key in the proof.
    assert run_verifier(proof, "--key", "") == (
        1,
        "FAILED the root's signature does not match the public key\n",
    )


def test_verify_compares_kept_roots(proved: Path) -> None:
    """A saved root still verifies after the tree grows. A changed leaf is found, and a forged root
    rejected.
    """
    harness = StoreHarness.at(proved / "s.db")
    kept = (proved / "root.txt").read_text()
    done(harness)
    harness.store.remove_expired()
    assert harness.store.retention().receipts == 601
    assert harness.store.verify(roots=[kept]).findings == []
    with pytest.raises(InvalidRequest):
        harness.store.verify(roots=[kept.replace("\n600\n", "\n1\n")])
    raw = open_sqlite(harness.path)
    raw.execute("update removed_tasks set at = at + 1 where leaf = 300")
    found = [(one.thing, one.check) for one in harness.store.verify(roots=[kept]).findings]
    assert found == [("signed root", "removed"), ("nodes of level 1", "removed"), ("tree", "removed")]
    raw.close()


@pytest.mark.costly
def test_removal_survives_a_crash_at_any_point(tmp_path: Path) -> None:
    """After a crash at any retention crash point, the store verifies and removal ends with the same
    result.
    """
    points = points_of_retention()
    assert len(points) == 18
    world = World()
    left = tmp_path / "left"
    left.mkdir()

    def reach(point: str) -> None:
        if point in points and not (left / point).exists():
            for file in tmp_path.glob("s.db*"):
                if not file.name.endswith("-shm"):
                    shutil.copy(file, left / f"{point}{file.name[4:]}")

    store = tessera.open(str(tmp_path / "s.db"), runtime=replace(world.runtime(), crash_point=reach))
    store.define_queue("q")
    for version in range(2):
        store.put_record("facts", "k", version, version or None)
        store.put_object("nouns", "k", bytes([version]), expected_version=version or None)
        store.publish_feed("f", version)
    for task_id in ("a", "b"):
        store.enqueue(queue="q", kind="k", brief={}, task_id=task_id)
        assert store.claim("q", "w")
        store.append_transcript(task_id, 1, 1, [{"kind": "message", "text": "Done."}])
        store.submit(task_id, 1, {}, f"own-{task_id}")
    for what, name in TARGETS:
        store.set_retention(what, name, 0)
    store.remove_expired()
    ends = _ending(store)
    store.close()
    for point in points:
        with tessera.open(str(left / point), runtime=World().runtime()) as again:
            assert again.verify().findings == [], point
            for what, name in TARGETS:
                again.set_retention(what, name, 0)
            again.remove_expired()
            assert (again.verify().findings, _ending(again)) == ([], ends), point


TARGETS = (
    ("outputs", "q"), ("tasks", "q"), ("events", "q"), ("items", "f"), ("records", "facts"),
    ("objects", "nouns"), ("transcripts", "q"),
)  # fmt: skip


def points_of_retention() -> set[str]:
    """Return the crash points in the retention package."""
    return named_in(VERIFIERS.parent)


def _ending(store: Tessera) -> object:
    """Return the data that remains after removal."""
    versions = store.record_history("facts", "k").versions, store.object_history("nouns", "k").versions
    kept = [line.leaf for line in store.removed_task("a").receipts]
    return versions, store.poll_feed("f").items, kept, store.counts().queues


def test_refusals(harness: StoreHarness) -> None:
    """Retention periods need an admin key and an existing name, because a typo would keep everything."""
    store = harness.store
    keyed = harness.key(queues=["other"])
    harness.queue("other")

    refused(harness, "scope_denied", keyed.set_retention, "tasks", "q", 1)
    refused(harness, "scope_denied", keyed.retention)
    refused(harness, "scope_denied", keyed.expired, "tasks", "q", 1)
    refused(harness, "scope_denied", keyed.remove_expired)
    refused(harness, "invalid_request", store.set_retention, "tasks", "q", -1)
    refused(harness, "invalid_request", store.expired, "briefs", "q", 1)
    for what in ("tasks", "items", "records", "objects"):
        refused(harness, "not_found", store.set_retention, what, "nothing", 1)
    refused(harness, "not_found", store.expired, "outputs", "nothing", 1)
    refused(harness, "not_found", store.removed_task, "t")
    refused(harness, "invalid_request", store.removed_task, "")
    for task_id in ("a", "b"):
        done(harness, task_id=task_id)
    store.set_retention("tasks", "q", 0)
    assert store.remove_expired() == 2
    refused(harness, "forbidden", keyed.removed_task, "a")
    store.define_workspace("ws_a", "A")
    store.assign_queue("ws_a", "other")
    refused(harness, "invalid_state", store.set_retention, "tasks", "other", 1)
    refused(harness, "invalid_state", store.expired, "tasks", "other", 1)


def test_a_family_of_several_pages_is_removed_whole_or_not_at_all(harness: StoreHarness) -> None:
    """Children go before their parents. One descendant that has not expired keeps the whole family."""
    store = harness.store
    store.define_queue("kept")
    root = harness.leased("q")
    store.fan_out(root.task_id, root.fencing_token, [{"brief": {}}] * 3)
    for queues in (["q"] * 199, ["q"] * 250, ["q", "kept"]):
        lease = store.claim("q", "w", ["k"])
        children = [{"brief": {}, "kind": "leaf", "queue": queue} for queue in queues]
        store.fan_out(lease.task_id, lease.fencing_token, children)
    store.cancel(root.task_id, "enough")
    store.set_retention("tasks", "q", 1)
    harness.world.pass_seconds(2 * DAY)
    assert store.remove_expired() == 0

    store.set_retention("tasks", "kept", 1)

    assert store.remove_expired() == 1 + 3 + 451
    assert store.verify().ok


def test_the_newest_task_expires_and_its_numbers_are_not_reused(harness: StoreHarness) -> None:
    harness.store.set_retention("tasks", "q", 1)
    numbers = []
    for _ in range(2):
        done(harness)
        with closing(open_sqlite(harness.path)) as raw:
            numbers += map(tuple, raw.execute("select serial, result from results"))
        harness.world.pass_seconds(2 * DAY)
        assert harness.store.remove_expired() == 1
    (serial, result), (next_serial, next_result) = numbers
    assert next_serial > serial
    assert next_result > result
    assert harness.store.verify().ok
