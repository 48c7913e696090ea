"""Errors from `split`. If one child is rejected, none is created."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.core.names import PATH_WORDS
from tessera.queue.models import Lease
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse

MIB = 1 << 20
FINE = {"brief": {}}


@pytest.fixture
def lease(harness: StoreHarness) -> Lease:
    """A live lease under the first token."""
    return harness.leased(task_id="p", effect_class="write-internal")


def test_how_many_children(harness: StoreHarness, lease: Lease) -> None:
    """Zero and 101 children are rejected."""
    for children in ([], [FINE] * 101, None, {}, "children"):
        refused(harness, "invalid_request", harness.store.split, "p", 1, children)


BAD_CHILDREN: list[Any] = [
    {}, None, [], "x", {"brief": None}, {"brief": []}, {"brief": "{}"}, {"brief": {"n": float("nan")}},
    {"brief": {"n": 2**53}}, {**FINE, "depends_on": ["p"]}, {**FINE, "delay_seconds": 1},
    {**FINE, "spare": 1}, {**FINE, "priority": 1_001}, {**FINE, "priority": -1_001},
    {**FINE, "priority": 1.5},
    {**FINE, "kind": "K"}, {**FINE, "kind": ""}, {**FINE, "kind": "k\n"}, {**FINE, "queue": "q\n"},
    {**FINE, "queue": "*"}, {**FINE, "effect_class": "all"}, {**FINE, "effect_class": "READ"},
    {**FINE, "task_id": ""}, {**FINE, "task_id": "a" * 129}, {**FINE, "task_id": "é"},
    {**FINE, "task_id": "a\n"}, *({**FINE, "task_id": word} for word in PATH_WORDS.split("|")),
    {**FINE, "after": None}, {**FINE, "after": "0"}, {**FINE, "after": [0.0]}, {**FINE, "after": [None]},
    {**FINE, "after": [False]},
]  # fmt: skip


def test_a_bad_child_rejects_the_whole_split(harness: StoreHarness, lease: Lease) -> None:
    """One invalid child between two valid ones rejects the whole split."""
    for child in BAD_CHILDREN:
        refused(harness, "invalid_request", harness.store.split, "p", 1, [FINE, child, FINE])


NOT_EARLIER: list[Any] = [(0, 0), (0, 1), (1, 1), (1, 2), (1, -1), (2, 100), (1, 2**63)]


def test_after_names_earlier_children_only(harness: StoreHarness, lease: Lease) -> None:
    """The child's own index, a later one, a negative one and an out-of-range one are rejected by path."""
    for index, after in NOT_EARLIER:
        children: list[dict[str, Any]] = [dict(FINE), dict(FINE), dict(FINE)]
        children[index]["after"] = [after]
        refusal = refused(harness, "invalid_request", harness.store.split, "p", 1, children)
        assert f"children[{index}]" in refusal.detail or "Integer" in refusal.detail


def test_how_many_a_child_may_be_after(harness: StoreHarness, lease: Lease) -> None:
    """`after` lists at most a hundred indexes, repeated ones included."""
    refused(harness, "invalid_request", harness.store.split, "p", 1, [FINE, {**FINE, "after": [0] * 101}])
    assert len(harness.store.split("p", 1, [FINE, {**FINE, "after": [0] * 100}])) == 2


@pytest.mark.parametrize("character", ["x", "€"])
def test_the_size_of_a_childs_brief(harness: StoreHarness, lease: Lease, character: str) -> None:
    """Each child's brief has at most 1 MiB of canonical bytes."""
    room = MIB - len('{"b":""}')
    width = len(character.encode())
    text = character * (room // width) + "x" * (room % width)
    refusal = refused(
        harness, "invalid_request", harness.store.split, "p", 1, [FINE, {"brief": {"b": text + "x"}}]
    )
    assert refusal.detail.startswith("children[1].brief")
    harness.store.split("p", 1, [FINE, {"brief": {"b": text}}])


def test_ids_in_use(harness: StoreHarness, lease: Lease) -> None:
    """An id that exists in any queue, or that two children share, rejects the whole split."""
    harness.queue("other")
    harness.enqueue("other", task_id="far")
    harness.store.cancel(harness.enqueue(task_id="over"), "r")
    for taken in ("p", "far", "over"):
        refusal = refused(
            harness, "invalid_request", harness.store.split, "p", 1, [{**FINE, "task_id": taken}]
        )
        assert taken not in refusal.detail.split()
    twice = [{**FINE, "task_id": "twin"}, {**FINE, "task_id": "twin"}]
    refused(harness, "invalid_request", harness.store.split, "p", 1, twice)


def test_the_fifth_generation(harness: StoreHarness, lease: Lease) -> None:
    """Nesting stops at four levels below the root."""
    for _ in range(4):
        (child,) = harness.store.split(lease.task_id, lease.fencing_token, [FINE])
        lease = harness.claim()
        assert lease.task_id == child
    refused(harness, "invalid_request", harness.store.split, lease.task_id, 1, [FINE])


@pytest.mark.costly
def test_ten_thousand_unfinished_descendants(harness: StoreHarness) -> None:
    """A root may have 10,000 unfinished descendants, not one more; those that have ended do not count."""
    harness.queue("big", lease_seconds=3_600, heartbeat_seconds=600)
    harness.leased("big", task_id="root", kind="root")
    harness.store.split("root", 1, [{**FINE, "kind": "middle"}] * 100)
    for _ in range(99):
        middle = harness.claim("big", kinds=["middle"])
        harness.store.split(middle.task_id, 1, [{**FINE, "kind": "leaf"}] * 100)
    last = harness.claim("big", kinds=["middle"])
    refused(harness, "invalid_request", harness.store.split, last.task_id, 1, [FINE])
    leaf = harness.claim("big", kinds=["leaf"])
    refused(harness, "invalid_request", harness.store.split, leaf.task_id, 1, [FINE])
    harness.ok(leaf)
    refused(harness, "invalid_request", harness.store.split, last.task_id, 1, [FINE] * 2)
    assert len(harness.store.split(last.task_id, 1, [FINE])) == 1
    harness.store.cancel("root", "tidy up")
    assert (harness.counts("big").cancelled, harness.counts("big").done) == (10_001, 1)


def test_an_unknown_task_or_queue(harness: StoreHarness, lease: Lease) -> None:
    """The task must exist, and so must each queue that a child names."""
    refused(harness, "not_found", harness.store.split, "none", 1, [FINE])
    refused(harness, "not_found", harness.store.split, "p", 1, [FINE, {**FINE, "queue": "none"}])


def test_outside_the_grant(harness: StoreHarness) -> None:
    """A split cannot create tasks in a queue or of a kind that the key does not cover."""
    harness.queue("other")
    harness.enqueue(task_id="t")
    key = harness.key(queues=["q"], kinds=["k"])
    key.claim("q", "w")
    refused(harness, "forbidden", key.split, "t", 1, [FINE, {**FINE, "queue": "other"}])
    refused(harness, "forbidden", key.split, "t", 1, [FINE, {**FINE, "kind": "x"}])
    refused(harness, "forbidden", harness.key(queues=["other"]).split, "t", 1, [FINE])
    refused(harness, "forbidden", harness.key(kinds=["x"]).split, "t", 1, [FINE])


def test_splitting_never_widens(harness: StoreHarness, lease: Lease) -> None:
    """A child with a broader effect class than its parent is rejected, even for the owner."""
    for broader in ("write-repo", "public"):
        refused(
            harness, "scope_denied", harness.store.split, "p", 1, [FINE, {**FINE, "effect_class": broader}]
        )
    assert len(harness.store.split("p", 1, [{**FINE, "effect_class": "read"}, FINE])) == 2


def test_a_child_needs_its_effect_class_on_the_key(harness: StoreHarness) -> None:
    """The key must hold a child's narrower effect class too. The admin scope does not replace it."""
    harness.enqueue(task_id="t", effect_class="write-internal")
    key = harness.key(scopes=["admin"], effect_classes=["write-internal"])
    key.claim("q", "w")
    refused(harness, "scope_denied", key.split, "t", 1, [{**FINE, "effect_class": "read"}])
    assert len(key.split("t", 1, [FINE])) == 1


def test_a_key_that_claimed_broad_work_splits_it(harness: StoreHarness) -> None:
    """Splitting a task with a broad effect class needs that class but not the admin scope."""
    harness.enqueue(task_id="t", effect_class="write-repo")
    key = harness.key(effect_classes=["write-repo"])
    key.claim("q", "w")
    assert len(key.split("t", 1, [FINE])) == 1


def test_another_keys_lease(harness: StoreHarness, lease: Lease) -> None:
    """Only the claiming key can split the task."""
    key = harness.key(scopes=["admin"], effect_classes=["read", "write-internal"])
    refused(harness, "scope_denied", key.split, "p", 1, [FINE])


def test_a_lease_that_is_not_live(harness: StoreHarness, lease: Lease) -> None:
    """Guessed, expired and ended leases cannot split the task."""
    refused(harness, "stale_lease", harness.store.split, "p", 2, [FINE])
    harness.world.pass_seconds(LAPSE)
    refused_after_lapse(harness, "stale_lease", harness.store.split, "p", 1, [FINE])
    refused(harness, "stale_lease", harness.store.split, "p", 1, [FINE])
    harness.claim()
    harness.store.split("p", 2, [FINE])
    refused(harness, "stale_lease", harness.store.split, "p", 2, [FINE])


@pytest.mark.parametrize("task_id", ["none", "p"])
def test_a_bad_body_comes_first(harness: StoreHarness, lease: Lease, task_id: str) -> None:
    """An invalid request is reported before a stale lease."""
    for bad in ({"brief": []}, {**FINE, "after": [0]}):
        refused(harness, "invalid_request", harness.store.split, task_id, 9, [bad])
    refused(harness, "invalid_request", harness.store.split, task_id, 9, [{**FINE, "task_id": "x"}] * 2)
