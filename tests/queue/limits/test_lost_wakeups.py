"""A held group is reopened, whichever transactions overlap the end of the lease that it waits for."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

import tessera
from tessera.queue.limits.capacity import GROUPS_CLOSED_EACH_MAX, Capacity
from tessera.testing import World
from tests.queue.limits.scene import Scene


@pytest.fixture
def store(dsn: str, world: World) -> Iterator[tessera.Tessera]:
    """A store on PostgreSQL, whose resource `account` has one slot for all queues."""
    with tessera.open(dsn, runtime=world.runtime()) as store:
        store.define_shared_limit("account", at_once=1)
        yield store
        assert store.verify().findings == []


def test_a_group_that_is_locked_while_the_lease_ends(dsn: str, store: tessera.Tessera, world: World) -> None:
    """A claim can lock a held group without reading it, if the group was open in the claim's snapshot."""
    scene = Scene("postgres", store, world, "a")
    scene.put("first", uses=["account"])
    scene.put("second", uses=["account"])
    assert scene.claim_all() == ["first"]
    with psycopg.connect(dsn) as other:
        assert other.execute("select from task_groups where held = 'account' for no key update").rowcount == 1
        scene.finish("first")
    assert scene.claim() == ["second"]


@pytest.mark.parametrize("groups", [1, GROUPS_CLOSED_EACH_MAX], ids=["held before", "held in bulk"])
def test_a_lease_that_ends_between_two_queues_of_a_claim(
    dsn: str, store: tessera.Tessera, world: World, monkeypatch: pytest.MonkeyPatch, groups: int
) -> None:
    """The claim finds the resource full in the first queue, and free in the second."""
    waiting = Scene("postgres", store, world, "a")
    running = Scene("postgres", store, world, "b")
    running.put("first", uses=["account"])
    (lease,) = store.claim_batch("b", "w", 1)
    waiting.put("held", uses=["account"])
    assert waiting.claim() == []
    waiting.put_all([waiting.spec(f"t{n}", uses=["account", f"repository{n}"]) for n in range(groups)])
    if groups == 1:
        store.cancel(waiting.id("t0"))
    running.put("second", uses=["account"])
    read = Capacity.read
    queues = set()

    def read_after_submission(capacity, groups):
        if len(queues) == 1 and capacity not in queues:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(node.submit, lease.task_id, lease.fencing_token, None, "key").result()
        queues.add(capacity)
        return read(capacity, groups)

    with tessera.open(dsn, runtime=world.runtime()) as node, monkeypatch.context() as patch:
        patch.setattr(Capacity, "read", read_after_submission)
        assert store.claim_batch(["a", "b"], "w", 1) == []
    assert len(queues) == 2
    assert len(waiting.claim()) == 1
