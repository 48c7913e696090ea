"""T31: a requeued task keeps its place in the workflow (spec.md §5, requeue)."""

from __future__ import annotations

from typing import Any

from conformance.audit import audit
from conformance.bench import Bench, together
from tessera.models import Outcome


def outcomes(listed: list[Outcome]) -> list[Any]:
    """Return the output of each done task, and the state of every other task."""
    return [item.output if item.state == "done" else item.state for item in listed]


def split(bench: Bench, queue: str, kinds: str) -> tuple[str, list[str]]:
    """Create a parent with one child per letter in `kinds`. Return the parent's id and the children's ids."""
    parent = bench.enqueue(queue, kind="parent")
    lease = bench.claim(queue, kinds=["parent"])
    children = bench.client.split(
        parent, lease.fencing_token, [{"brief": {}, "kind": item} for item in kinds]
    )
    return parent, children


def finish(bench: Bench, queue: str, kind: str) -> None:
    """Complete the next task of a kind, with the kind as its output."""
    bench.ok(bench.claim(queue, kinds=[kind]), kind)


def kill(bench: Bench, queue: str, kind: str) -> None:
    """Fail the next task of a kind. In a queue that allows one attempt, the task becomes dead."""
    bench.fail(bench.claim(queue, kinds=[kind]))


def test_a_successor_inherits_dependencies(bench: Bench) -> None:
    """A successor gets the dependencies' outputs after any number of requeues. The dead task is unchanged."""
    queue = bench.queue(max_attempts=1)
    inputs = [bench.enqueue(queue, kind=kind) for kind in "abc"]
    total = bench.enqueue(queue, kind="sum", depends_on=inputs)
    for kind in "abc":
        finish(bench, queue, kind)
    kill(bench, queue, "sum")
    dead = bench.task(total)

    bench.client.requeue(total)
    kill(bench, queue, "sum")
    third = bench.client.requeue_tasks([bench.client.task(total, follow=True).task_id]).requeued

    lease = bench.claim(queue)
    assert [lease.task_id] == [*third.values()] == [bench.client.task(total, follow=True).task_id]
    assert outcomes(lease.dependencies) == ["a", "b", "c"]
    assert bench.task(total) == dead
    audit(bench)


def test_a_successor_inherits_children_inputs_and_checkpoint(bench: Bench) -> None:
    """A parent that died while merging resumes at the merge, unless it is requeued with `from_scratch`."""
    queue = bench.queue(max_attempts=1)
    parent, children = split(bench, queue, "ab")
    finish(bench, queue, "a")
    finish(bench, queue, "b")
    lease = bench.claim(queue)
    bench.client.heartbeat(parent, lease.fencing_token, checkpoint={"step": 2})
    bench.client.park(parent, lease.fencing_token, "publish?")
    bench.client.resume(parent, "yes")
    kill(bench, queue, "parent")

    second = bench.client.requeue(parent)
    lease = bench.claim(queue, handover=True)
    assert (outcomes(lease.children), bench.task(second).children) == (["a", "b"], children)
    assert lease.handover.checkpoint == {"step": 2}
    bench.client.park(second, lease.fencing_token, "really?")
    bench.client.resume(second, "sure")
    lease = bench.claim(queue)
    assert [(item.park, item.input) for item in lease.inputs] == [(1, "yes"), (2, "sure")]
    bench.fail(lease)

    bench.client.requeue(second, from_scratch=True)
    lease = bench.claim(queue, handover=True)
    assert (lease.children, lease.inputs, lease.parks, lease.handover.checkpoint) == ([], [], 0, None)
    audit(bench)


def test_a_successor_replaces_a_dead_child(bench: Bench) -> None:
    """A waiting parent waits for a dead child's successor, which takes that child's position."""
    queue = bench.queue(max_attempts=1)
    parent, (first, dead, last) = split(bench, queue, "abc")
    kill(bench, queue, "b")

    successor = bench.client.requeue(dead)
    finish(bench, queue, "a")
    finish(bench, queue, "c")

    assert (bench.task(successor).parent_id, bench.task(successor).depth) == (parent, 1)
    assert (bench.state(parent), bench.task(parent).children) == ("waiting", [first, successor, last])
    finish(bench, queue, "b")
    assert outcomes(bench.claim(queue).children) == ["a", "b", "c"]
    audit(bench)


def test_a_successor_replaces_a_dead_dependency(bench: Bench) -> None:
    """A waiting or ready dependent switches to the successor. A leased dependent keeps the dead task."""
    queue = bench.queue(max_attempts=1)
    dead, other = bench.enqueue(queue, kind="a"), bench.enqueue(queue, kind="b")
    waiting = bench.enqueue(queue, kind="waiting", depends_on=[dead, other])
    released = bench.enqueue(queue, kind="released", depends_on=[dead])
    running = bench.enqueue(queue, kind="running", depends_on=[dead])
    kill(bench, queue, "a")
    bench.claim(queue, kinds=["running"])

    successor = bench.client.requeue(dead)
    finish(bench, queue, "b")

    assert (bench.state(waiting), bench.task(waiting).depends_on) == ("waiting", [successor, other])
    assert (bench.state(released), bench.task(released).depends_on) == ("waiting", [successor])
    assert (bench.state(running), bench.task(running).depends_on) == ("leased", [dead])
    finish(bench, queue, "a")
    assert outcomes(bench.claim(queue, kinds=["waiting"]).dependencies) == ["a", "b"]
    audit(bench)


def test_a_parked_parent_waits_for_a_requeued_child(bench: Bench) -> None:
    """A parked parent with a requeued child needs both an answer and the child's result to become ready."""
    queue = bench.queue(max_attempts=1)
    parent, children = split(bench, queue, "ab")
    kill(bench, queue, "a")
    kill(bench, queue, "b")
    bench.client.park(parent, bench.claim(queue).fencing_token, "two children died: continue?")

    bench.client.requeue(children[0])
    finish(bench, queue, "a")
    assert bench.task(parent).wait_reason == "input"
    bench.client.requeue(children[1])
    assert bench.client.resume(parent, "yes").wait_reason == "children"
    finish(bench, queue, "b")

    lease = bench.claim(queue)
    assert (outcomes(lease.children), [item.input for item in lease.inputs]) == (["a", "b"], ["yes"])
    audit(bench)


def test_a_dead_child_and_its_dead_parent_are_requeued_in_any_order(bench: Bench) -> None:
    """The parent's successor waits for the child's, whether they are requeued together or child first."""
    for at_once in (True, False):
        queue = bench.queue(max_attempts=1)
        parent, (dead, _) = split(bench, queue, "ab")
        kill(bench, queue, "a")
        finish(bench, queue, "b")
        kill(bench, queue, "parent")

        for task_ids in [[parent, dead]] if at_once else [[dead], [parent]]:
            bench.client.requeue_tasks(task_ids)

        bench.idle(queue, kinds=["parent"])
        finish(bench, queue, "a")
        assert outcomes(bench.claim(queue).children) == ["a", "b"]
    audit(bench)


def test_downstream_failures_are_requeued_on_request(bench: Bench) -> None:
    """`downstream` also requeues dead parents and dependents, transitively, but not done or dismissed
    tasks.
    """
    queue = bench.queue(max_attempts=1)
    parent, (cause,) = split(bench, queue, "a")
    report = bench.enqueue(queue, kind="report", depends_on=[parent])
    tolerant = bench.enqueue(queue, kind="tolerant", depends_on=[cause])
    unrelated = bench.enqueue(queue, kind="unrelated", depends_on=[tolerant])
    dismissed = bench.enqueue(queue, kind="dismissed", depends_on=[cause])
    for kind in ("a", "parent", "report", "dismissed"):
        kill(bench, queue, kind)
    finish(bench, queue, "tolerant")
    kill(bench, queue, "unrelated")
    bench.client.dismiss_tasks([dismissed])

    result = bench.client.requeue_tasks([cause], downstream=True)

    assert (result.requeued.keys(), result.passed_over) == ({cause, parent, report}, {})
    assert [bench.client.task(item, follow=True).task_id for item in (unrelated, dismissed)] == [
        unrelated,
        dismissed,
    ]
    bench.idle(queue, kinds=["parent", "report"])
    finish(bench, queue, "a")
    lease = bench.claim(queue)
    assert outcomes(lease.children) == ["a"]
    bench.ok(lease, "merged")
    assert outcomes(bench.claim(queue).dependencies) == ["merged"]
    audit(bench)


def test_undoing_a_cancel_brings_back_the_unfinished_children(bench: Bench) -> None:
    """Undoing a cancel does not rerun finished children or children that were cancelled separately."""
    queue = bench.queue()
    parent, (_, _, unwanted) = split(bench, queue, "abc")
    finish(bench, queue, "a")
    bench.client.cancel(unwanted, "not needed")

    bench.client.undo_change(bench.client.cancel_tasks([parent], "by mistake").change_id)

    assert bench.counts(queue) == {"ready": 1, "waiting": 1, "done": 1, "cancelled": 3}
    finish(bench, queue, "b")
    assert outcomes(bench.claim(queue).children) == ["a", "b", "cancelled"]
    audit(bench)


def test_a_successor_needs_its_unique_key(bench: Bench) -> None:
    """A requeue is rejected while another task holds the unique key, and takes the key once it is free."""
    queue, key = bench.queue(max_attempts=1), bench.name("unique")
    dead = bench.enqueue(queue, unique_key=key)
    kill(bench, queue, "work")
    holder = bench.enqueue(queue, unique_key=key)

    with bench.refused("invalid_state", dead):
        bench.client.requeue(dead)
    assert holder in bench.client.requeue_tasks([dead]).passed_over[dead]
    kill(bench, queue, "work")

    result = bench.client.requeue_tasks([dead, holder])
    assert result.requeued[dead] in result.passed_over[holder]
    assert bench.enqueue(queue, unique_key=key) == result.requeued[dead]
    audit(bench)


def test_a_lineage_has_one_unfinished_task(bench: Bench) -> None:
    """Concurrent requeues that name different tasks of one lineage create one successor."""
    queue = bench.queue(max_attempts=1)
    first = bench.enqueue(queue)
    kill(bench, queue, "work")
    second = bench.client.requeue(first)
    kill(bench, queue, "work")

    (third,) = set(together(6, lambda number: bench.client.requeue((first, second)[number % 2])))

    assert bench.task(third).requeued_from == second
    assert bench.counts(queue) == {"ready": 1, "dead": 2}
    audit(bench)


def test_a_new_dependent_of_an_old_id_waits_for_the_successor(bench: Bench) -> None:
    """A requeued task's old id in `depends_on` resolves to its successor."""
    queue = bench.queue(max_attempts=1)
    dead = bench.enqueue(queue, kind="a")
    kill(bench, queue, "a")
    successor = bench.client.requeue(dead)

    dependent = bench.task(bench.enqueue(queue, depends_on=[dead]))

    assert (dependent.state, dependent.depends_on) == ("waiting", [successor])
    audit(bench)
