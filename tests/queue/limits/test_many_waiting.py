"""Claims neither fail nor slow down however many tasks wait for a resource."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import psycopg
import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.queue.claim import claims
from tessera.queue.models import Claim, Lease
from tessera.testing import World
from tests.queue.limits.scene import Scene, on_every_engine

pytestmark = pytest.mark.slow


def under_a_lock(scene: Scene, number: int) -> Callable[[], object]:
    """Tasks whose own locks lie inside a leased one. Each shape returns what unblocks its tasks."""
    scene.put("holder", alone=["src"])
    assert scene.claim() == ["holder"]
    scene.put_all([scene.spec(f"m{n:05}", alone=[f"src/m{n:05}"]) for n in range(number)])
    return lambda: scene.finish("holder")


def behind_a_reservation(scene: Scene, number: int) -> Callable[[], object]:
    """Tasks inside a lock that another task waits for."""
    scene.put("holder", alone=["src/a"])
    scene.put("wide", alone=["src"])
    assert scene.claim_all() == ["holder"]
    scene.put_all([scene.spec(f"m{n:05}", uses=[f"src/m{n:05}"]) for n in range(number - 1)])
    return lambda: scene.store.cancel(scene.id("wide"), "not needed")


def behind_a_shared_use(scene: Scene, number: int) -> Callable[[], object]:
    """Tasks that need one common lock and one lock of their own."""
    scene.put("holder", uses=["port"])
    assert scene.claim() == ["holder"]
    scene.put_all([scene.spec(f"m{n:05}", alone=["port", f"m{n:05}"]) for n in range(number)])
    return lambda: scene.finish("holder")


def at_a_limit(scene: Scene, number: int) -> Callable[[], object]:
    """Tasks of many repositories and one full account."""
    scene.store.define_limit(scene.queue, resource="account", at_once=1)
    scene.put("holder", uses=["account"])
    assert scene.claim() == ["holder"]
    scene.put_all([scene.spec(f"m{n:05}", uses=["account", f"m{n:05}"]) for n in range(number)])
    return lambda: scene.finish("holder")


def at_a_shared_limit(scene: Scene, number: int) -> Callable[[], object]:
    """Tasks of many repositories and one account, which a lease in another queue fills."""
    account = f"account:{scene.queue}"
    other = Scene(scene.engine, scene.store, scene.world, f"{scene.queue}.2")
    scene.store.define_shared_limit(account, at_once=1)
    other.put("holder", uses=[account])
    assert other.claim() == ["holder"]
    scene.put_all([scene.spec(f"m{n:05}", uses=[account, f"m{n:05}"]) for n in range(number)])
    return lambda: other.finish("holder")


def paused(scene: Scene, number: int) -> Callable[[], object]:
    """Tasks whose locks lie inside a paused resource."""
    scene.store.pause_starts(scene.queue, 10, resource="src")
    scene.put_all([scene.spec(f"m{n:05}", alone=[f"src/m{n:05}"]) for n in range(number)])
    return lambda: scene.world.pass_seconds(10)


Shape = Callable[[Scene, int], Callable[[], object]]
SHAPES = [under_a_lock, behind_a_reservation, behind_a_shared_use, at_a_limit, at_a_shared_limit, paused]


def free_task_is_claimed(scene: Scene, shape: Shape, number: int) -> None:
    """The blocked tasks count as held back before and after a claim, and start in order once they can."""
    unblock = shape(scene, number)
    scene.put("docs", alone=["docs"])
    assert scene.held_back() == min(number, 1_000)
    assert scene.store.health().queues[scene.queue].oldest_ready_age_seconds == 0.001
    assert scene.claim_all() == ["docs"]
    assert scene.store.limits(scene.queue).held_back == min(number, 1_000)
    assert scene.store.health().queues[scene.queue].oldest_ready_age_seconds is None
    unblock()
    for n in range(6):
        assert scene.claim() == [f"m{n:05}"]
        scene.finish(f"m{n:05}")


@pytest.mark.parametrize("shape", SHAPES)
def test_a_free_task_is_claimed(scene: Scene, shape: Shape) -> None:
    """Enough groups are blocked that they are closed together."""
    free_task_is_claimed(scene, shape, 256)


@on_every_engine
def test_ten_thousand_under_one_lock(scene: Scene) -> None:
    """The blocked groups are closed with one statement."""
    free_task_is_claimed(scene, under_a_lock, 10_000)


def test_each_blocked_by_a_resource_of_its_own(scene: Scene) -> None:
    """No single cause can be skipped, and the tasks were moved here, so their resources have no row yet."""
    other = Scene(scene.engine, scene.store, scene.world, f"{scene.queue}.other")
    chain = [scene.spec(f"m{n:05}", queue=other.queue, alone=[f"r{n}", f"r{n + 1}"]) for n in range(300)]
    other.put_all(chain)
    scene.store.edit_tasks([task["task_id"] for task in chain], queue=scene.queue)
    scene.put("docs", alone=["docs"])
    assert scene.claim_all() == ["m00000", "docs"]
    scene.finish("m00000")
    assert scene.claim_all() == ["m00001"]


def test_a_claim_finds_its_kind_behind_many_others(scene: Scene) -> None:
    """The groups that are reopened first belong to another kind, or are blocked by something else by now."""
    unblock = under_a_lock(scene, 9)
    scene.put_all([scene.spec(f"o{n}", kind="other", uses=["src/o", "account", f"o{n}"]) for n in range(300)])
    scene.put("last", kind="other", alone=["src/last"])
    assert scene.claim() == []
    scene.store.pause_starts(scene.queue, 60, resource="account")
    unblock()
    assert scene.claim_all(kinds=["other"]) == ["last"]


def test_a_held_task_keeps_its_priority(scene: Scene) -> None:
    """A held task starts before a free one of lower priority, even if earlier groups are still blocked."""
    scene.put("holder", alone=["src"])
    assert scene.claim() == ["holder"]
    scene.put_all([scene.spec(f"m{n}", uses=["account", f"src/m{n}"], priority=1) for n in range(9)])
    scene.put("high", uses=["src/high"], priority=1)
    assert scene.claim() == []
    scene.store.pause_starts(scene.queue, 60, resource="account")
    scene.finish("holder")
    scene.put("low")
    assert scene.claim_all() == ["high", "low"]


def test_groups_at_a_limit_start_when_a_reservation_ends(scene: Scene) -> None:
    """The groups were closed by the limit, and the reservation was made and withdrawn in the meantime."""
    unblock = at_a_limit(scene, 20)
    scene.put("wide", alone=["account", "other"], priority=1)
    scene.put("other", alone=["other"], priority=2)
    assert scene.claim_all() == ["other"]
    unblock()
    assert scene.claim() == []
    scene.store.cancel(scene.id("wide"), "not needed")
    for _ in range(20):
        (name,) = scene.claim()
        scene.finish(name)


@on_every_engine
def test_claims_that_share_a_transaction(scene: Scene) -> None:
    """The first fills the account, which blocks hundreds of groups for the others."""
    scene.store.define_limit(scene.queue, resource="account", at_once=1)
    scene.put_all([scene.spec(f"m{n:05}", uses=["account", f"m{n:05}"]) for n in range(300)])
    scene.put("docs", uses=["docs"])
    asks = [(OWNER, Claim(queue=scene.queue, worker=f"w{n}")) for n in range(3)]
    found = scene.store._transport._engine.submit(claims, asks).result()
    assert [one.task_id for one in found if isinstance(one, Lease)] == [scene.id("m00000"), scene.id("docs")]
    assert scene.held_back() == 299


def steps_of_a_cycle(path: Path, shape: Shape, number: int) -> int:
    """Count SQLite's steps for empty claims, and for claims and submits after the tasks are unblocked."""
    world = World()
    with tessera.open(str(path), runtime=world.runtime()) as store:
        scene = Scene("sqlite", store, world, "q")
        unblock = shape(scene, number)
        assert scene.claim() == []
        steps = [0]

        def count() -> bool:
            steps[0] += 1
            return False

        engine: Any = store._transport._engine
        engine._writer.connection.set_progress_handler(count, 10)
        assert scene.claim() == []
        unblock()
        for _ in range(10):
            scene.finish(*scene.claim())
        return steps[0]


@pytest.mark.parametrize("shape", SHAPES)
def test_later_claims_cost_the_same_at_any_size(tmp_path: Path, shape: Shape) -> None:
    """Only the first claim pays for the blocked groups."""
    # A slot that another queue frees reopens up to 100 groups, so the smaller size must exceed that.
    few = steps_of_a_cycle(tmp_path / "few.db", shape, 200 if shape is at_a_shared_limit else 100)
    assert steps_of_a_cycle(tmp_path / "many.db", shape, 500) <= 1.02 * few


def test_a_claim_does_not_wait_for_further_resources(dsn: str, world: World) -> None:
    """The claim has already locked one resource row, so waiting for another could deadlock."""
    with tessera.open(dsn, runtime=world.runtime()) as store, psycopg.connect(dsn) as other:
        scene = Scene("postgres", store, world, "q")
        store.pause_starts("q", 60, resource="paused")
        for name in ("paused", "busy", "free"):
            scene.put(name, uses=[name])
        other.execute("select from limit_states where resource = 'busy' for update")
        assert scene.claim() == ["free"]
        other.rollback()
        assert scene.claim_all() == ["busy"]
