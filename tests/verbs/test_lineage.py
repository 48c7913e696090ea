"""Requeue lineage combined with retention, undo, time and size. The conformance suite has the basic rules."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import UNSET
from verbs.bench import LAPSE, Bench

import tessera
from tessera.core.errors import InvalidState, NotFound
from tessera.testing import World

DAY = 86_400


@pytest.fixture(params=["sqlite", "postgres"])
def bench(request, tmp_path) -> Iterator[Bench]:
    """A store whose queues `q` and `r` allow one attempt. It must pass `verify` at the end."""
    world = World()
    url = request.getfixturevalue("dsn") if request.param == "postgres" else str(tmp_path / "store.db")
    with tessera.open(url, runtime=world.runtime()) as store:
        bench = Bench(world, Path(url), store)
        for name in ("q", "r", "newest"):
            bench.queue(name, max_attempts=1)
        yield bench
        assert store.verify().findings == []


def expire(bench, what="tasks", queue="q", days=0):
    """Run retention. The store always keeps its newest task and result, so add those elsewhere first."""
    bench.ok(bench.leased("newest"))
    bench.store.set_retention(what, queue, days)
    bench.store.remove_expired()


def dead_fan_in(bench):
    """`total` in queue `r` has died; it depends on `part` in queue `q`, whose output is 42."""
    bench.ok(bench.leased(task_id="part"), 42)
    bench.dead("r", task_id="total", depends_on=["part"])


def dead_parent(bench, children=2):
    """`parent` has died after its children returned their positions."""
    bench.leased(task_id="parent")
    bench.store.split("parent", 1, [{"brief": {"n": n}} for n in range(children)])
    for lease in bench.store.claim_batch("q", "w", children):
        bench.ok(lease, lease.brief["n"])
    bench.fail(bench.claim())


def test_retention_keeps_the_successor_while_the_dead_task_stays(bench):
    bench.enqueue(task_id="a")
    bench.enqueue("r", depends_on=["a"])
    bench.fail(bench.claim())
    successor = bench.store.requeue("a")
    bench.ok(bench.claim())

    expire(bench)

    assert bench.store.failures() == []
    assert bench.store.requeue_tasks(["a"]).requeued == {}
    assert bench.store.task("a", follow=True).task_id == successor


def test_retention_keeps_notes_of_the_whole_lineage(bench):
    task_id = bench.enqueue()
    for note in ("first", "second"):
        bench.store.note(note, task_id)
        bench.fail(bench.claim())
        task_id = bench.store.requeue(task_id)

    expire(bench)

    assert [one.text for one in bench.store.handover(task_id).notes] == ["first", "second"]


def test_a_finished_lineage_is_removed_in_one_run(bench):
    dead_parent(bench)
    bench.store.requeue("parent")
    bench.fail(bench.claim())
    bench.store.requeue("parent")
    bench.ok(bench.claim())

    expire(bench)

    assert bench.store.tasks("q").tasks == []


def test_an_old_id_can_be_followed_until_its_successor_expires(bench):
    dead = bench.dead()
    bench.world.pass_seconds(5 * DAY)
    successor = bench.store.requeue(dead)
    bench.ok(bench.claim())

    expire(bench, days=1)
    assert bench.store.task(dead, follow=True).task_id == successor
    bench.world.pass_seconds(2 * DAY)
    bench.store.remove_expired()
    with pytest.raises(NotFound, match="removed"):
        bench.store.task(dead, follow=True)


def test_a_lineage_stays_connected_when_its_middle_is_removed_first(bench):
    bench.dead("r", task_id="first")
    middle = bench.store.requeue("first")
    bench.store.edit_tasks([middle], queue="q")
    bench.fail(bench.claim())
    last = bench.store.requeue(middle)
    bench.ok(bench.claim())
    bench.store.set_retention("tasks", "r", 0)  # swept after `q`

    expire(bench)

    assert [task.task_id for task in bench.store.tasks("q").tasks] == [last]
    assert bench.store.failures() == []


@pytest.mark.parametrize("what", ["tasks", "outputs"])
def test_retention_keeps_the_inputs_of_an_unresolved_failure(bench, what):
    dead_fan_in(bench)

    expire(bench, what)

    bench.store.requeue("total")
    assert [one.output for one in bench.claim("r").dependencies] == [42]


@pytest.mark.parametrize("what", ["tasks", "outputs"])
def test_a_requeue_without_its_inputs_is_refused(bench, what):
    dead_fan_in(bench)
    bench.store.dismiss_tasks(["total"])

    expire(bench, what)

    with pytest.raises(InvalidState, match="retention has removed"):
        bench.store.requeue("total")
    assert "retention has removed" in bench.store.requeue_tasks(["total"]).passed_over["total"]


def test_retention_keeps_the_outputs_of_inherited_children(bench):
    dead_parent(bench)
    expire(bench, "outputs")
    bench.store.requeue("parent")

    expire(bench)

    assert [one.output for one in bench.claim().children] == [0, 1]


def test_a_parent_whose_childrens_outputs_are_gone_can_start_over(bench):
    dead_parent(bench)
    bench.store.dismiss_tasks(["parent"])
    expire(bench, "outputs")

    with pytest.raises(InvalidState, match="retention has removed"):
        bench.store.requeue("parent")
    bench.store.requeue("parent", from_scratch=True)
    assert bench.claim().children == []


def test_retention_keeps_the_output_of_a_dead_dependencys_successor(bench):
    bench.dead(task_id="part")
    bench.dead("r", task_id="total", depends_on=["part"])
    bench.store.requeue("part")
    bench.ok(bench.claim(), 42)

    expire(bench, "outputs")
    expire(bench)

    bench.store.requeue("part", downstream=True)
    assert bench.store.claim("q", "w") is None
    assert [one.output for one in bench.claim("r").dependencies] == [42]


def test_a_failure_is_resolved_through_a_cancelled_successor(bench):
    dead = bench.dead()
    bench.store.undo_change(bench.store.requeue_tasks([dead]).change_id)
    assert [group.count for group in bench.store.failures()] == [1]

    (successor,) = bench.store.requeue_tasks([dead]).requeued.values()

    assert bench.store.failures() == []
    assert bench.store.overview("q", "dead").tasks[0].requeued_as == successor


def test_undo_leaves_a_requeued_parent_whose_child_is_running(bench):
    bench.leased(task_id="parent")
    (child,) = bench.store.split("parent", 1, [{"brief": {}}])
    bench.fail(bench.claim())
    bench.fail(bench.claim())
    change = bench.store.requeue_tasks([child], downstream=True)
    bench.claim()

    undone = bench.store.undo_change(change.change_id)

    assert undone.cancelled == []
    assert [bench.state(one) for one in change.requeued.values()] == ["leased", "waiting"]


def test_a_park_and_the_lease_of_a_requeued_child_expire_together(bench):
    bench.leased(task_id="parent")
    (child,) = bench.store.split("parent", 1, [{"brief": {}}])
    bench.fail(bench.claim())
    bench.store.park("parent", bench.claim().fencing_token, "retry?", resume_within=LAPSE)
    successor = bench.store.requeue(child)
    bench.claim()

    bench.world.pass_seconds(LAPSE + 1)
    bench.store.reap()

    lease = bench.claim()
    assert [(one.task_id, one.state) for one in lease.children] == [(successor, "dead")]
    assert [one.input for one in lease.inputs] == [{"timed_out": True}]


def test_a_downstream_task_that_cannot_be_requeued_is_reported(bench):
    bench.dead(task_id="part")
    bench.dead("r", task_id="total", depends_on=["part"])
    limited = bench.key(scopes=["admin"], queues=["q"])

    with pytest.raises(InvalidState, match="task total would have to be requeued too"):
        limited.requeue("part", downstream=True)
    answer = limited.requeue_tasks(["part"], downstream=True)

    assert ([*answer.requeued], [*answer.passed_over]) == (["part"], ["total"])


def dead_chain(bench, length):
    """Tasks that each depend on the one before, all dead."""
    ids = [f"t{n}" for n in range(length)]
    spec = {"queue": "q", "kind": "k", "brief": {}}
    bench.store.enqueue_batch(
        [{**spec, "task_id": one, "depends_on": ids[n - 1 : n]} for n, one in enumerate(ids)]
    )
    for _ in ids:
        bench.fail(bench.claim())
    return ids


def test_a_long_chain_is_requeued_downstream(bench):
    ids = dead_chain(bench, 250)

    answer = bench.store.requeue_tasks(ids[:1], downstream=True)

    assert [*answer.requeued] == ids
    assert (bench.counts().ready, bench.counts().waiting) == (1, 249)


@pytest.mark.parametrize("downstream", [False, True])
def test_no_worker_gets_a_parent_between_the_transactions_of_a_requeue(bench, downstream):
    children = []
    bench.enqueue(task_id="parent", kind="parent")
    for _ in range(3):
        token = bench.claim().fencing_token
        children += bench.store.split("parent", token, [{"brief": {}, "kind": "k"}] * 80)
        for lease in bench.store.claim_batch("q", "w", 100):
            bench.fail(lease)
    bench.fail(bench.claim())
    merged = []

    def work(_handled):
        while leases := bench.store.claim_batch("q", "w", 100):
            for lease in leases:
                merged.extend(one.state for one in lease.children)
                bench.ok(lease)

    named = children if downstream else ["parent", *children]
    answer = bench.store.requeue_tasks(named, downstream=downstream, progress=work)

    assert (len(answer.requeued), answer.passed_over) == (241, {})
    assert merged == ["done"] * 240


def test_a_task_that_succeeded_can_be_run_again_and_followed(bench):
    dead = bench.dead()
    done = bench.store.requeue(dead)
    bench.ok(bench.claim())

    again = bench.store.requeue(dead)

    assert bench.store.task(done, follow=True).task_id == again != done


def test_a_successor_from_an_earlier_release_gets_its_predecessors_dependencies(bench):
    dead_fan_in(bench)
    at = bench.now()
    bench.store._call(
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
    bench.store._call("import_entries", entries=[], finish=True)

    lease = bench.claim("r")
    assert (lease.task_id, [one.output for one in lease.dependencies]) == ("old", [42])
    bench.fail(lease)
    assert bench.store.task(bench.store.requeue("total")).depends_on == ["part"]


def test_a_split_requeue_orders_downstream_tasks_with_the_named_ones(bench):
    first, middle, last = dead_chain(bench, 3)
    others = bench.store.enqueue_batch([{"queue": "r", "kind": "k", "brief": {}}] * 200)
    bench.store.cancel_tasks(others, "filler")

    answer = bench.store.requeue_tasks([last, first, *others], downstream=True)

    assert bench.store.task(answer.requeued[last]).depends_on == [answer.requeued[middle]]
    assert (len(answer.requeued), answer.passed_over, answer.warnings) == (203, {}, UNSET)


def test_downstream_passes_through_a_lineage_that_once_succeeded(bench):
    bench.dead(task_id="parent")
    bench.dead("r", task_id="total", depends_on=["parent"])
    bench.store.requeue("parent")
    bench.ok(bench.claim())
    bench.store.requeue("parent")
    (child,) = bench.store.split(bench.claim().task_id, 1, [{"brief": {}}])
    bench.fail(bench.claim())
    bench.fail(bench.claim())

    bench.store.requeue(child, downstream=True)

    assert bench.store.task("total", follow=True).state == "waiting"


def test_a_cancelled_rerun_does_not_hide_a_success(bench):
    dead = bench.dead()
    done = bench.store.requeue(dead)
    bench.ok(bench.claim())

    bench.store.cancel(bench.store.requeue(dead), "by mistake")

    assert bench.store.task(dead, follow=True).task_id == done


def test_a_lineage_that_leaves_its_family_and_returns_is_removed(bench):
    bench.leased(task_id="parent")
    (child,) = bench.store.split("parent", 1, [{"brief": {}, "queue": "r"}])
    bench.fail(bench.claim("r"))
    bench.store.requeue(child)
    bench.fail(bench.claim("r"))
    bench.store.park("parent", bench.claim().fencing_token, "again?")
    bench.store.requeue(child)
    bench.store.cancel("parent", "no")

    expire(bench, queue="*")
    bench.store.remove_expired()

    assert bench.store.tasks("q").tasks == bench.store.tasks("r").tasks == []


def test_warnings_name_what_still_misses_a_result(bench):
    first, second = dead_chain(bench, 2)
    answer = bench.store.requeue_tasks([second])
    assert f"without the result of {first}, which is dead" in answer.warnings[answer.requeued[second]]

    bench.enqueue("r", task_id="part")
    bench.enqueue("r", task_id="total", depends_on=["part"])
    undone = bench.store.undo_change(bench.store.cancel_tasks(["part"], "by mistake").change_id)
    assert "total is already ready" in undone.warnings["total"]


def test_notes_on_a_cancelled_rerun_reach_the_next_one(bench):
    dead = bench.dead()
    bench.store.requeue(dead)
    bench.ok(bench.claim())
    rerun = bench.store.requeue(dead)
    bench.store.note("use the new model", rerun)
    bench.store.cancel(rerun, "not yet")

    assert [one.text for one in bench.store.handover(bench.store.requeue(dead)).notes] == [
        "use the new model"
    ]
