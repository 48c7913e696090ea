"""T25: unclaimed tasks can be edited, and tasks with a deadline are cancelled when it passes."""

from __future__ import annotations

from conformance.audit import audit
from conformance.bench import Bench


def test_edits_apply_to_the_next_claim(bench: Bench) -> None:
    """Edits to priority, delay, brief and queue apply to the next claim and can be undone."""
    source, target = bench.queue(), bench.queue()
    first, second = bench.enqueue(source, brief={"n": 1}), bench.enqueue(source, brief={"n": 2})
    later = bench.enqueue(source, delay_seconds=600)
    held_back = bench.enqueue(source, depends_on=[first])
    bench.client.edit_tasks([second], priority=5)
    bench.client.edit_tasks([later], delay_seconds=0, brief={"n": 3}, title="The third")
    moved = bench.client.edit_tasks([first, held_back], queue=target)
    assert moved.edited == [first, held_back]
    assert (bench.counts(source), bench.counts(target)) == ({"ready": 2}, {"ready": 1, "waiting": 1})

    lease = bench.claim(source)
    assert (lease.task_id, lease.priority) == (second, 5)
    assert bench.client.edit_tasks([second], priority=1).edited == []  # a leased task cannot be edited
    third = bench.claim(source)
    assert (third.task_id, third.brief) == (later, {"n": 3})
    assert bench.client.handover(later).title == "The third"

    assert sorted(bench.client.undo_change(moved.change_id).restored) == sorted([first, held_back])
    assert bench.claim(source).task_id == first
    bench.idle(target)
    audit(bench)


def test_unique_key_moves_with_its_task(bench: Bench) -> None:
    """A task moves with its unique key, unless that key is taken in the target queue.

    Enqueueing its id in the old queue is not a conflict.
    """
    source, target, key = bench.queue(), bench.queue(), bench.name("unique")
    first = bench.enqueue(source, unique_key=key)
    moved = bench.client.edit_tasks([first], queue=target)
    assert bench.enqueue(target, unique_key=key) == first
    assert bench.enqueue(source, task_id=first) == first
    second = bench.enqueue(source, unique_key=key)
    assert second != first
    assert first in bench.client.edit_tasks([second], queue=target).passed_over[second]
    assert bench.client.undo_change(moved.change_id).restored == []

    bench.ok(bench.claim(source))
    assert bench.client.undo_change(moved.change_id).restored == [first]
    assert bench.enqueue(source, unique_key=key) == first
    assert (bench.counts(source), bench.counts(target)) == ({"ready": 1, "done": 1}, {})
    audit(bench)


def test_undoing_a_cancel_restores_dependencies(bench: Bench) -> None:
    """When a cancel is undone, each successor depends on the successors of its original dependencies."""
    queue = bench.queue()
    build = bench.enqueue(queue)
    deploy = bench.enqueue(queue, depends_on=[build])
    cancelled = bench.client.cancel_tasks([deploy, build], "a slip")
    new = bench.client.undo_change(cancelled.change_id).requeued
    lease = bench.claim(queue)
    assert lease.task_id == new[build]
    bench.idle(queue)
    bench.ok(lease)
    assert bench.claim(queue).task_id == new[deploy]
    audit(bench)


def test_undo_restores_the_previous_brief(bench: Bench) -> None:
    """Undoing an edit restores the previous brief, once all later edits have been undone."""
    queue = bench.queue()
    task_id = bench.enqueue(queue, brief={"title": "Old"})
    first_edit = bench.client.edit_tasks([task_id], brief={"title": "New"})
    second_edit = bench.client.edit_tasks([task_id], priority=7)
    assert bench.client.undo_change(first_edit.change_id).restored == []
    assert bench.client.undo_change(second_edit.change_id).restored == [task_id]
    assert (bench.task(task_id).brief, bench.task(task_id).priority) == ({"title": "New"}, 0)
    assert bench.client.undo_change(first_edit.change_id).restored == [task_id]
    assert bench.task(task_id).brief == {"title": "Old"}
    audit(bench)


def test_task_is_cancelled_at_its_deadline(bench: Bench) -> None:
    """A task past `cancel_after_seconds` is cancelled and cannot be claimed.

    Its lease ends, its children are cancelled and its dependents are unblocked.
    """
    queue = bench.queue()
    ready, held, kept = (bench.enqueue(queue, cancel_after_seconds=1) for _ in range(3))
    after = bench.enqueue(queue, depends_on=[ready])
    lease = bench.claim(queue)
    assert lease.task_id == ready
    assert lease.hard_expires_at == bench.task(ready).cancel_at
    (child,) = bench.client.split(ready, lease.fencing_token, [{"brief": {}, "priority": -5}])
    token = bench.claim(queue).fencing_token
    bench.client.edit_tasks([kept], cancel_after_seconds=0)
    bench.pass_seconds(1.3)
    with bench.refused("stale_lease"):  # the submit triggers the overdue cancellation
        bench.client.submit(held, token, "late", bench.name("k"))
    assert bench.claim(queue).task_id == kept
    assert bench.claim(queue).task_id == after
    bench.idle(queue)
    assert {bench.state(item) for item in (ready, held, child)} == {"cancelled"}
    assert "expired" in (bench.task(ready).cancel_reason or "")
    audit(bench)
