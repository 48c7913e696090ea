"""Requeue lineage combined with retention, undo, time and size. The conformance suite has the basic rules."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import UNSET

import tessera
from tessera.core.errors import InvalidState, NotFound
from tessera.testing import World
from tests.support.harness import LAPSE, StoreHarness

DAY = 86_400


@pytest.fixture(params=["sqlite", "postgres"])
def harness(request, tmp_path) -> Iterator[StoreHarness]:
    """A store whose queues `q` and `r` allow one attempt. It must pass `verify` at the end."""
    world = World()
    url = request.getfixturevalue("dsn") if request.param == "postgres" else str(tmp_path / "store.db")
    with tessera.open(url, runtime=world.runtime()) as store:
        harness = StoreHarness(world, Path(url), store)
        for name in ("q", "r", "newest"):
            harness.queue(name, max_attempts=1)
        yield harness
        assert store.verify().findings == []


def expire(harness, what="tasks", queue="q", days=0):
    """Run retention, after finishing a task in another queue."""
    harness.ok(harness.leased("newest"))
    harness.store.set_retention(what, queue, days)
    harness.store.remove_expired()


def dead_fan_in(harness):
    """`total` in queue `r` has died; it depends on `part` in queue `q`, whose output is 42."""
    harness.ok(harness.leased(task_id="part"), 42)
    harness.dead("r", task_id="total", depends_on=["part"])


def dead_parent(harness, children=2):
    """`parent` has died after its children returned their positions."""
    harness.leased(task_id="parent")
    harness.store.split("parent", 1, [{"brief": {"n": n}} for n in range(children)])
    for lease in harness.store.claim_batch("q", "w", children):
        harness.ok(lease, lease.brief["n"])
    harness.fail(harness.claim())


def test_retention_keeps_the_successor_while_the_dead_task_stays(harness):
    harness.enqueue(task_id="a")
    harness.enqueue("r", depends_on=["a"])
    harness.fail(harness.claim())
    successor = harness.store.requeue("a")
    harness.ok(harness.claim())

    expire(harness)

    assert harness.store.failures() == []
    assert harness.store.requeue_tasks(["a"]).requeued == {}
    assert harness.store.task("a", follow=True).task_id == successor


def test_retention_keeps_notes_of_the_whole_lineage(harness):
    task_id = harness.enqueue()
    for note in ("first", "second"):
        harness.store.note(note, task_id)
        harness.fail(harness.claim())
        task_id = harness.store.requeue(task_id)

    expire(harness)

    assert [one.text for one in harness.store.handover(task_id).notes] == ["first", "second"]


def test_a_finished_lineage_is_removed_in_one_run(harness):
    dead_parent(harness)
    harness.store.requeue("parent")
    harness.fail(harness.claim())
    harness.store.requeue("parent")
    harness.ok(harness.claim())

    expire(harness)

    assert harness.store.tasks("q").tasks == []


def test_an_old_id_can_be_followed_until_its_successor_expires(harness):
    dead = harness.dead()
    harness.world.pass_seconds(5 * DAY)
    successor = harness.store.requeue(dead)
    harness.ok(harness.claim())

    expire(harness, days=1)
    assert harness.store.task(dead, follow=True).task_id == successor
    harness.world.pass_seconds(2 * DAY)
    harness.store.remove_expired()
    with pytest.raises(NotFound, match="removed"):
        harness.store.task(dead, follow=True)


def test_a_lineage_stays_connected_when_its_middle_is_removed_first(harness):
    harness.dead("r", task_id="first")
    middle = harness.store.requeue("first")
    harness.store.edit_tasks([middle], queue="q")
    harness.fail(harness.claim())
    last = harness.store.requeue(middle)
    harness.ok(harness.claim())
    harness.store.set_retention("tasks", "r", 0)  # swept after `q`

    expire(harness)

    assert [task.task_id for task in harness.store.tasks("q").tasks] == [last]
    assert harness.store.failures() == []


@pytest.mark.parametrize("what", ["tasks", "outputs"])
def test_retention_keeps_the_inputs_of_an_unresolved_failure(harness, what):
    dead_fan_in(harness)

    expire(harness, what)

    harness.store.requeue("total")
    assert [one.output for one in harness.claim("r").dependencies] == [42]


@pytest.mark.parametrize("what", ["tasks", "outputs"])
def test_a_requeue_without_its_inputs_is_rejected(harness, what):
    dead_fan_in(harness)
    harness.store.dismiss_tasks(["total"])

    expire(harness, what)

    with pytest.raises(InvalidState, match="retention has removed"):
        harness.store.requeue("total")
    assert "retention has removed" in harness.store.requeue_tasks(["total"]).passed_over["total"]


def test_retention_keeps_the_outputs_of_inherited_children(harness):
    dead_parent(harness)
    expire(harness, "outputs")
    harness.store.requeue("parent")

    expire(harness)

    assert [one.output for one in harness.claim().children] == [0, 1]


def test_a_parent_whose_childrens_outputs_are_gone_can_start_over(harness):
    dead_parent(harness)
    harness.store.dismiss_tasks(["parent"])
    expire(harness, "outputs")

    with pytest.raises(InvalidState, match="retention has removed"):
        harness.store.requeue("parent")
    harness.store.requeue("parent", from_scratch=True)
    assert harness.claim().children == []


def test_retention_keeps_the_output_of_a_dead_dependencys_successor(harness):
    harness.dead(task_id="part")
    harness.dead("r", task_id="total", depends_on=["part"])
    harness.store.requeue("part")
    harness.ok(harness.claim(), 42)

    expire(harness, "outputs")
    expire(harness)

    harness.store.requeue("part", downstream=True)
    assert harness.store.claim("q", "w") is None
    assert [one.output for one in harness.claim("r").dependencies] == [42]


def test_a_failure_is_resolved_through_a_cancelled_successor(harness):
    dead = harness.dead()
    harness.store.undo_change(harness.store.requeue_tasks([dead]).change_id)
    assert [group.count for group in harness.store.failures()] == [1]

    (successor,) = harness.store.requeue_tasks([dead]).requeued.values()

    assert harness.store.failures() == []
    assert harness.store.overview("q", "dead").tasks[0].requeued_as == successor


def test_undo_leaves_a_requeued_parent_whose_child_is_running(harness):
    harness.leased(task_id="parent")
    (child,) = harness.store.split("parent", 1, [{"brief": {}}])
    harness.fail(harness.claim())
    harness.fail(harness.claim())
    change = harness.store.requeue_tasks([child], downstream=True)
    harness.claim()

    undone = harness.store.undo_change(change.change_id)

    assert undone.cancelled == []
    assert [harness.state(one) for one in change.requeued.values()] == ["leased", "waiting"]


def test_a_park_and_the_lease_of_a_requeued_child_expire_together(harness):
    harness.leased(task_id="parent")
    (child,) = harness.store.split("parent", 1, [{"brief": {}}])
    harness.fail(harness.claim())
    harness.store.park("parent", harness.claim().fencing_token, "retry?", resume_within=LAPSE)
    successor = harness.store.requeue(child)
    harness.claim()

    harness.world.pass_seconds(LAPSE + 1)
    harness.store.reap()

    lease = harness.claim()
    assert [(one.task_id, one.state) for one in lease.children] == [(successor, "dead")]
    assert [one.input for one in lease.inputs] == [{"timed_out": True}]


def test_a_downstream_task_that_cannot_be_requeued_is_reported(harness):
    harness.dead(task_id="part")
    harness.dead("r", task_id="total", depends_on=["part"])
    limited = harness.key(scopes=["admin"], queues=["q"])

    with pytest.raises(InvalidState, match="task total must also be requeued"):
        limited.requeue("part", downstream=True)
    answer = limited.requeue_tasks(["part"], downstream=True)

    assert ([*answer.requeued], [*answer.passed_over]) == (["part"], ["total"])


def dead_chain(harness, length):
    """Tasks that each depend on the one before, all dead."""
    ids = [f"t{n}" for n in range(length)]
    spec = {"queue": "q", "kind": "k", "brief": {}}
    harness.store.enqueue_batch(
        [{**spec, "task_id": one, "depends_on": ids[n - 1 : n]} for n, one in enumerate(ids)]
    )
    for _ in ids:
        harness.fail(harness.claim())
    return ids


@pytest.mark.costly
def test_a_long_chain_is_requeued_downstream(harness):
    ids = dead_chain(harness, 250)

    answer = harness.store.requeue_tasks(ids[:1], downstream=True)

    assert [*answer.requeued] == ids
    assert (harness.counts().ready, harness.counts().waiting) == (1, 249)


@pytest.mark.costly
@pytest.mark.parametrize("downstream", [False, True])
def test_no_worker_gets_a_parent_between_the_transactions_of_a_requeue(harness, downstream):
    children = []
    harness.enqueue(task_id="parent", kind="parent")
    for _ in range(3):
        token = harness.claim().fencing_token
        children += harness.store.split("parent", token, [{"brief": {}, "kind": "k"}] * 80)
        for lease in harness.store.claim_batch("q", "w", 100):
            harness.fail(lease)
    harness.fail(harness.claim())
    merged = []

    def work(_handled):
        while leases := harness.store.claim_batch("q", "w", 100):
            for lease in leases:
                merged.extend(one.state for one in lease.children)
                harness.ok(lease)

    named = children if downstream else ["parent", *children]
    answer = harness.store.requeue_tasks(named, downstream=downstream, progress=work)

    assert (len(answer.requeued), answer.passed_over) == (241, {})
    assert merged == ["done"] * 240


def test_a_task_that_succeeded_can_be_run_again_and_followed(harness):
    dead = harness.dead()
    done = harness.store.requeue(dead)
    harness.ok(harness.claim())

    again = harness.store.requeue(dead)

    assert harness.store.task(done, follow=True).task_id == again != done


def test_a_successor_from_an_earlier_release_gets_its_predecessors_dependencies(harness):
    dead_fan_in(harness)
    at = harness.now()
    harness.store._call(
        "import_entries",
        entries=[
            {
                "type": "task",
                "task_id": "old",
                "queue": "r",
                "kind": "k",
                "effect_class": "read",
                "priority": 0,
                "state": "ready",
                "brief": {},
                "created_at": at,
                "updated_at": at,
                "requeued_from": "total",
            }
        ],
    )
    harness.store._call("import_entries", entries=[], finish=True)

    lease = harness.claim("r")
    assert (lease.task_id, [one.output for one in lease.dependencies]) == ("old", [42])
    harness.fail(lease)
    assert harness.store.task(harness.store.requeue("total")).depends_on == ["part"]


def test_a_split_requeue_orders_downstream_tasks_with_the_named_ones(harness):
    first, middle, last = dead_chain(harness, 3)
    others = harness.store.enqueue_batch([{"queue": "r", "kind": "k", "brief": {}}] * 200)
    harness.store.cancel_tasks(others, "filler")

    answer = harness.store.requeue_tasks([last, first, *others], downstream=True)

    assert harness.store.task(answer.requeued[last]).depends_on == [answer.requeued[middle]]
    assert (len(answer.requeued), answer.passed_over, answer.warnings) == (203, {}, UNSET)


def test_downstream_passes_through_a_lineage_that_once_succeeded(harness):
    harness.dead(task_id="parent")
    harness.dead("r", task_id="total", depends_on=["parent"])
    harness.store.requeue("parent")
    harness.ok(harness.claim())
    harness.store.requeue("parent")
    (child,) = harness.store.split(harness.claim().task_id, 1, [{"brief": {}}])
    harness.fail(harness.claim())
    harness.fail(harness.claim())

    harness.store.requeue(child, downstream=True)

    assert harness.store.task("total", follow=True).state == "waiting"


def test_a_cancelled_rerun_does_not_hide_a_success(harness):
    dead = harness.dead()
    done = harness.store.requeue(dead)
    harness.ok(harness.claim())

    harness.store.cancel(harness.store.requeue(dead), "by mistake")

    assert harness.store.task(dead, follow=True).task_id == done


def test_a_lineage_that_leaves_its_family_and_returns_is_removed(harness):
    harness.leased(task_id="parent")
    (child,) = harness.store.split("parent", 1, [{"brief": {}, "queue": "r"}])
    harness.fail(harness.claim("r"))
    harness.store.requeue(child)
    harness.fail(harness.claim("r"))
    harness.store.park("parent", harness.claim().fencing_token, "again?")
    harness.store.requeue(child)
    harness.store.cancel("parent", "no")

    expire(harness, queue="*")
    harness.store.remove_expired()

    assert harness.store.tasks("q").tasks == harness.store.tasks("r").tasks == []


def test_warnings_name_what_still_misses_a_result(harness):
    first, second = dead_chain(harness, 2)
    answer = harness.store.requeue_tasks([second])
    assert f"without the result of {first}, which is failed" in answer.warnings[answer.requeued[second]]

    harness.enqueue("r", task_id="part")
    harness.enqueue("r", task_id="total", depends_on=["part"])
    change_id = harness.store.cancel_tasks(["part"], "by mistake").change_id
    harness.store.claim("r", "w")
    undone = harness.store.undo_change(change_id)
    assert "total is already running" in undone.warnings["total"]


def test_notes_on_a_cancelled_rerun_reach_the_next_one(harness):
    dead = harness.dead()
    harness.store.requeue(dead)
    harness.ok(harness.claim())
    rerun = harness.store.requeue(dead)
    harness.store.note("use the new model", rerun)
    harness.store.cancel(rerun, "not yet")

    assert [one.text for one in harness.store.handover(harness.store.requeue(dead)).notes] == [
        "use the new model"
    ]
