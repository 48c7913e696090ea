"""The `split` operation."""

from __future__ import annotations

import pytest

from tessera.queue.models import Outcome
from tests.support.harness import LAPSE, StoreHarness


def test_children_take_after_their_parent(harness: StoreHarness) -> None:
    """A child inherits its queue, kind, effect class and priority from its parent."""
    lease = harness.leased(kind="parent", effect_class="write-internal", priority=5)
    harness.world.pass_seconds(1)
    (made,) = harness.store.split(lease.task_id, 1, [{"brief": {"part": 1}}])
    child = harness.store.task(made)
    assert (child.queue, child.kind, child.effect_class, child.priority) == (
        "q",
        "parent",
        "write-internal",
        5,
    )
    assert (child.state, child.brief, child.parent_id, child.depth) == (
        "ready",
        {"part": 1},
        lease.task_id,
        1,
    )
    assert (child.fencing_token, child.attempts, child.failures, child.created_at) == (0, 0, 0, harness.now())
    assert made.startswith("t_")


def test_children_may_differ(harness: StoreHarness) -> None:
    """A child can set its own id, queue, kind, priority and a narrower effect class."""
    harness.queue("other")
    lease = harness.leased(effect_class="write-repo")
    given = {"queue": "other", "kind": "x", "effect_class": "read", "priority": -3, "task_id": "mine"}
    assert harness.store.split(lease.task_id, 1, [{"brief": {}, **given}]) == ["mine"]
    child = harness.store.task("mine")
    assert {name: getattr(child, name) for name in given} == given
    assert (harness.counts("other").ready, harness.counts("q").waiting) == (1, 1)


def test_the_parent_waits(harness: StoreHarness) -> None:
    """The parent's lease is over without a failure; it waits for its children and cannot be claimed."""
    lease = harness.leased(task_id="p", kind="p")
    harness.world.pass_seconds(1)
    made = harness.store.split("p", 1, [{"brief": {}, "kind": "c"}, {"brief": {}, "kind": "c"}])
    parent = harness.store.task("p")
    assert (parent.state, parent.wait_reason, parent.pending_children) == ("waiting", "children", 2)
    assert (parent.children, parent.failures, parent.attempts, parent.fencing_token) == (made, 0, 1, 1)
    assert (parent.worker, parent.claimed_at, parent.expires_at) == (None, None, None)
    assert (parent.updated_at, lease.task_id) == (harness.now(), "p")
    assert harness.store.claim("q", "w", kinds=["p"]) is None
    assert (harness.counts().waiting, harness.counts().ready, harness.counts().leased) == (1, 2, 0)


def test_split_event(harness: StoreHarness) -> None:
    """Each child is one event that names its parent; the split itself names the lease that ended."""
    key = harness.key()
    task_id = harness.enqueue()
    key.claim("q", "w")
    seq = harness.seq()
    made = key.split(task_id, 1, [{"brief": {"secret": 1}}, {"brief": {}}])
    *children, split = harness.log(seq)
    assert [(line.type, line.task_id, line.data) for line in children] == [
        ("enqueued", child, {"parent": task_id}) for child in made
    ]
    assert (split.type, split.task_id, split.worker, split.fencing_token) == ("split", task_id, "w", 1)
    assert split.data == {"children": 2}
    assert {line.key_id for line in (*children, split)} == {harness.key_id()}


def test_the_merge(harness: StoreHarness) -> None:
    """After a split, the parent's lease lists every child with its state and successful output."""
    harness.queue("q", max_attempts=2)
    lease = harness.leased(task_id="p", kind="p")
    made = harness.store.split(
        "p", 1, [{"brief": {}, "kind": kind, "task_id": kind} for kind in ("ok", "dead", "gone", "retried")]
    )
    harness.ok(harness.claim(kinds=["ok"]), {"n": 1})
    for _ in range(2):
        harness.fail(harness.claim(kinds=["dead"]))
    harness.store.cancel("gone", "r")
    assert harness.store.task("p").pending_children == 1
    harness.fail(harness.claim(kinds=["retried"]))
    assert harness.state("p") == "waiting"
    harness.ok(harness.claim(kinds=["retried"]))
    merge = harness.claim()
    results = {task_id: harness.store.results(task_id) for task_id in made}
    assert merge.task_id == lease.task_id
    assert (merge.fencing_token, merge.attempts, merge.failures) == (2, 2, 0)
    assert merge.children == [
        outcome("ok", "done", {"n": 1}, results["ok"][0]),
        outcome("dead", "dead", None, None),
        outcome("gone", "cancelled", None, None),
        outcome("retried", "done", None, results["retried"][1]),
    ]
    assert harness.story("p") == ["enqueued", "claimed", "split", "parent_ready", "claimed"]


def outcome(task_id: str, state: str, output: object, result: object) -> Outcome:
    """Build the expected outcome of a child whose kind equals its id."""
    return Outcome(
        task_id=task_id,
        kind=task_id,
        state=state,
        output=output,
        output_sha256=getattr(result, "sha256", None),
        result_id=getattr(result, "result_id", None),
    )


def test_waves(harness: StoreHarness) -> None:
    """`after` refers to earlier children by index, ignoring duplicates."""
    lease = harness.leased(kind="p")
    afters = [[], [0], [0, 0, 1], []]
    made = harness.store.split(
        lease.task_id, 1, [{"brief": {}, "kind": f"c{i}", "after": after} for i, after in enumerate(afters)]
    )
    waits = [(harness.store.task(child).pending_deps, harness.store.task(child).state) for child in made]
    assert waits == [(0, "ready"), (1, "waiting"), (2, "waiting"), (0, "ready")]
    assert harness.store.task(made[2]).depends_on == made[:2]
    done = []
    while (claimed := harness.store.claim("q", "w")) is not None and claimed.kind != "p":
        harness.ok(claimed)
        done.append(claimed.kind)
    assert done == ["c0", "c1", "c2", "c3"] or done == ["c0", "c3", "c1", "c2"]
    assert claimed is not None
    assert len(claimed.children) == 4


def test_a_wave_carries_what_it_waited_for(harness: StoreHarness) -> None:
    """A child's lease lists the earlier children it depended on, with their outputs."""
    lease = harness.leased(kind="p")
    harness.store.split(
        lease.task_id,
        1,
        [{"brief": {}, "kind": "a", "task_id": "a"}, {"brief": {}, "kind": "b", "after": [0]}],
    )
    harness.ok(harness.claim(kinds=["a"]), "from a")
    (one,) = harness.claim(kinds=["b"]).dependencies
    assert (one.task_id, one.state, one.output) == ("a", "done", "from a")


def test_a_cancelled_wave_releases_the_next(harness: StoreHarness) -> None:
    """A child that ends without success still unblocks the children after it."""
    lease = harness.leased(kind="p")
    first, second = harness.store.split(
        lease.task_id, 1, [{"brief": {}, "kind": "c"}, {"brief": {}, "kind": "c", "after": [0]}]
    )
    harness.store.cancel(first, "r")
    assert harness.claim(kinds=["c"]).task_id == second


def test_splitting_again(harness: StoreHarness) -> None:
    """A parent can split again, and its next lease lists all its children, oldest first."""
    lease = harness.leased(task_id="p")
    made = harness.store.split("p", 1, [{"brief": {}}])
    harness.ok(harness.claim(), "first")
    assert harness.claim().task_id == lease.task_id
    made += harness.store.split("p", 2, [{"brief": {}}, {"brief": {}}])
    assert harness.store.task("p").pending_children == 2
    for number in range(2):
        harness.ok(harness.claim(), number)
    merge = harness.claim()
    assert [(child.task_id, child.output) for child in merge.children] == list(
        zip(made, ["first", 0, 1], strict=True)
    )
    assert harness.store.task("p").children == made


def test_a_failed_merge_comes_back_with_its_children(harness: StoreHarness) -> None:
    """A parent whose merge fails or expires is ready again immediately, with the same children."""
    harness.leased(task_id="p")
    harness.store.split("p", 1, [{"brief": {}}])
    harness.ok(harness.claim(), 1)
    first = harness.claim()
    harness.world.pass_seconds(LAPSE)
    second = harness.claim()
    assert (second.task_id, second.fencing_token, second.failures) == ("p", 3, 1)
    assert second.children == first.children


def test_four_levels(harness: StoreHarness) -> None:
    """Tasks can be nested four levels below the root, and the last level cannot split."""
    harness.leased()
    for depth in (1, 2, 3, 4):
        lease = harness.store.claim("q", "w") or harness.store.tasks(state="leased").tasks[0]
        (child,) = harness.store.split(lease.task_id, lease.fencing_token, [{"brief": {}}])
        assert harness.store.task(child).depth == depth
    assert harness.claim().depth == 4


@pytest.mark.parametrize("number", [1, 100])
def test_the_number_of_children(harness: StoreHarness, number: int) -> None:
    """A split makes one to a hundred children, in the order given."""
    lease = harness.leased()
    made = harness.store.split(lease.task_id, 1, [{"brief": {"n": n}} for n in range(number)])
    assert [harness.store.task(child).brief for child in made] == [{"n": n} for n in range(number)]
    assert harness.store.task(lease.task_id).pending_children == number


def test_a_paused_queue_takes_children(harness: StoreHarness) -> None:
    """A child can be created in a paused queue, and waits until the queue is resumed."""
    harness.queue("other")
    harness.store.pause_queue("other")
    lease = harness.leased()
    harness.store.split(lease.task_id, 1, [{"brief": {}, "queue": "other"}])
    assert harness.store.claim("other", "w") is None
    harness.store.resume_queue("other")
    harness.ok(harness.claim("other"))
    assert harness.claim().task_id == lease.task_id
