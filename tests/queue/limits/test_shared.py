"""Limits and pauses that apply across queues."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.access.grants import OWNER
from tessera.queue.claim import claims
from tessera.queue.claiming.candidates import RETRY_SHARED_SECONDS
from tessera.queue.limits.shared_usage import SHARED_TURN_SECONDS
from tessera.queue.models import Claim, Lease
from tests.queue.limits.scene import Scene, on_every_engine


@pytest.fixture
def account(scene: Scene) -> str:
    """The name of a resource that no other test uses."""
    return f"account:{scene.queue}"


def beside(scene: Scene, name: str = "other") -> Scene:
    """Define another queue in the same store."""
    return Scene(scene.engine, scene.store, scene.world, f"{scene.queue}.{name}")


def fill(scene: Scene, number: int, *uses: str, **fields: Any) -> None:
    """Enqueue the tasks `t0`, `t1` and so on."""
    scene.put_all([scene.spec(f"t{n}", uses=list(uses), **fields) for n in range(number)])


@on_every_engine
def test_concurrency(scene: Scene, account: str) -> None:
    """The limit counts earlier leases and covers later queues, beside the limit of a queue."""
    store = scene.store
    fill(scene, 3, account)
    assert scene.claim(2) == ["t0", "t1"]
    store.define_shared_limit(f"{account}*", at_once=3)
    other = beside(scene)
    store.define_limit(other.queue, resource=account, at_once=2)
    fill(other, 4, account)
    other.put("free", uses=[f"{account}.2"])
    assert other.claim(10) == ["t0", "free"]
    assert (scene.held_back(), other.held_back()) == (1, 3)
    assert [(used.resource, used.leased) for used in store.shared_limits().used] == [
        (account, 3),
        (f"{account}.2", 1),
    ]
    scene.finish("t0", "t1")
    assert other.held_back() == 0
    assert other.claim(10) == ["t1"]
    assert scene.claim() == ["t2"]
    store.define_limit(other.queue, resource=account)
    assert other.claim() == []
    store.define_shared_limit(account, at_once=4)  # an exact name takes precedence
    assert other.claim(10) == ["t2"]
    store.remove_shared_limit(account)
    assert other.claim() == []
    store.remove_shared_limit(f"{account}*")
    assert other.claim() == ["t3"]


@on_every_engine
def test_a_lease_expires_in_a_queue_without_a_worker(scene: Scene, account: str) -> None:
    """The blocked queue's claim expires the lease."""
    scene.store.define_shared_limit(account, at_once=1)
    other = beside(scene)
    fill(scene, 1, account)
    fill(other, 1, account)
    assert scene.claim() == ["t0"]
    assert scene.store.claim_or_wait(other.queue, "w").retry_after_seconds == RETRY_SHARED_SECONDS
    scene.world.pass_seconds(3_600)
    assert other.claim() == ["t0"]


def test_rate_limit(scene: Scene, account: str) -> None:
    """Starts in all queues count in one sliding window, and a waiting queue gets the next one."""
    scene.store.define_shared_limit(account, per_minute=3)
    other = beside(scene)
    fill(scene, 9, account)
    fill(other, 9, account)
    assert scene.claim(2) == ["t0", "t1"]
    scene.finish("t0", "t1")
    scene.world.pass_seconds(30)
    assert other.claim_all() == ["t0"]
    scene.world.pass_seconds(29.9)
    assert scene.claim() == other.claim() == []
    scene.world.pass_seconds(0.1)
    assert scene.claim_all() == ["t2"]
    assert other.claim_all() == ["t1"]


@on_every_engine
def test_pauses(scene: Scene, account: str) -> None:
    """A worker's pause crosses queues only if the resource is declared, and ends from any of them."""
    store = scene.store
    other = beside(scene)
    fill(scene, 1, account)
    fill(other, 3, account)
    assert scene.claim() == ["t0"]
    store.release(scene.id("t0"), 1, pause_seconds=60)
    assert other.claim() == ["t0"]
    store.define_shared_limit(account)
    assert other.claim() == []
    assert other.held_back() == 2
    scene.world.pass_seconds(60)
    assert other.claim() == ["t1"]
    assert store.pause_starts(scene.queue, 600, resource=account).all_queues
    assert other.claim() == []
    assert store.pause_starts(other.queue, 0, resource=account).paused_until is None
    assert other.claim() == ["t2"]
    assert scene.claim() == ["t0"]


def test_a_paused_task_reserves_no_lock(scene: Scene, account: str) -> None:
    """A pause in another queue ends the reservation, like one in the task's own queue."""
    scene.store.define_shared_limit(account)
    scene.put("holder", alone=["src/a"])
    scene.put("wide", alone=["src"], uses=[account])
    scene.put("narrow", alone=["src/b"])
    assert scene.claim_all() == ["holder"]
    scene.store.pause_starts(beside(scene).queue, 600, resource=account)
    assert scene.claim_all() == ["narrow"]


def test_queues_take_turns(scene: Scene, account: str) -> None:
    """A queue that claims first after each of its leases cannot keep the slot, unless the others are gone."""
    scene.store.define_shared_limit(account, at_once=1)
    queues = [scene, beside(scene, "b"), beside(scene, "c")]
    for queue in queues:
        fill(queue, 9, account)
    order = []
    last = scene
    for _ in range(6):
        found = [(queue, name) for queue in (last, *queues) for name in queue.claim()]
        ((last, name),) = found
        order.append(queues.index(last))
        last.finish(name)
    assert order == [0, 1, 2, 0, 1, 2]
    for _ in range(2):
        assert last.claim() == []
        scene.world.pass_seconds(SHARED_TURN_SECONDS)
    assert last.claim() == ["t2"]


def test_an_empty_queue_takes_no_turn(scene: Scene, account: str) -> None:
    """Its last task filled the resource, and its worker keeps polling."""
    scene.store.define_shared_limit(account, at_once=2)
    other = beside(scene)
    fill(scene, 2, account)
    fill(other, 1, account)
    assert scene.claim() == other.claim_all() == ["t0"]
    scene.finish("t0")
    assert scene.claim() == ["t1"]


def test_a_busy_queue_gets_its_turn(scene: Scene, account: str) -> None:
    """Its claims always find other tasks, and its first blocked groups are of a kind that no worker takes."""
    scene.store.define_shared_limit(account, at_once=1)
    other = beside(scene)
    fill(other, 9, account)
    assert other.claim() == ["t0"]
    scene.put_all([scene.spec(f"o{n}", kind="other", uses=[account, f"o{n}"]) for n in range(9)])
    scene.put("wanted", uses=[account])
    fill(scene, 9)
    assert scene.claim(2) == ["t0", "t1"]
    other.finish("t0")
    assert other.claim() == []
    assert scene.claim(kinds=["k"]) + scene.claim(kinds=["k"]) == ["t2", "wanted"]


def test_turns_on_two_resources_do_not_block_each_other(scene: Scene, account: str) -> None:
    """Each queue is first to wait for one of two resources, and then needs both."""
    scene.store.define_shared_limit(f"{account}*", at_once=1)
    both = [f"{account}.1", f"{account}.2"]
    other = beside(scene)
    holder = beside(scene, "holder")
    fill(holder, 1, *both)
    assert holder.claim() == ["t0"]
    for queue, name in zip((scene, other), both, strict=True):
        queue.put("first", uses=[name])
        assert queue.claim() == []
        scene.store.cancel(queue.id("first"), "not needed")
        fill(queue, 1, *both)
    holder.finish("t0")
    assert [queue.claim() for queue in (other, scene, other, scene)] == [[], [], [], ["t0"]]


@on_every_engine
def test_claims_in_one_transaction(scene: Scene, account: str) -> None:
    """Neither a claim from several queues nor claims that share a commit exceed the limit."""
    store = scene.store
    other = beside(scene)
    store.define_shared_limit(account, at_once=3)
    fill(scene, 9, account)
    fill(other, 9, account)
    assert len(store.claim_batch([scene.queue, other.queue], "w", 10)) == 3
    store.define_shared_limit(account, at_once=5)
    asks = [(OWNER, Claim(queue=queue.queue, worker="w")) for queue in (scene, other) * 3]
    found = store._transport._engine.submit(claims, asks).result()
    assert sum(isinstance(one, Lease) for one in found) == 2


def test_a_waiting_queue_is_not_stalled(scene: Scene, account: str) -> None:
    """Not even just after the slot is freed. It is stalled once its worker has stopped asking."""
    scene.store.define_shared_limit(account, at_once=1)
    other = beside(scene)
    fill(other, 1, account)
    fill(scene, 1, account)
    assert other.claim() == ["t0"]
    for _ in range(2):
        scene.world.pass_seconds(600)
        assert not scene.store.health().queues[scene.queue].stalled
        assert scene.claim() == []
    other.finish("t0")
    assert not scene.store.health().queues[scene.queue].stalled
    scene.world.pass_seconds(300)
    assert scene.store.health().queues[scene.queue].stalled
