"""T25: waiting tasks are changed before a claim, and end by themselves when they are of no use."""

from __future__ import annotations

from conformance.audit import audit
from conformance.bench import Bench


def test_the_terms_of_waiting_work_change(bench: Bench) -> None:
    """Priority, delay, brief and queue count for the next claim. Undone, all is as it was."""
    here, there = bench.queue(), bench.queue()
    first, second = bench.enqueue(here, brief={"n": 1}), bench.enqueue(here, brief={"n": 2})
    later = bench.enqueue(here, delay_seconds=600)
    held_back = bench.enqueue(here, depends_on=[first])
    bench.client.edit_tasks([second], priority=5)
    bench.client.edit_tasks([later], delay_seconds=0, brief={"n": 3}, title="The third")
    moved = bench.client.edit_tasks([first, held_back], queue=there)
    assert moved.edited == [first, held_back]
    assert (bench.counts(here), bench.counts(there)) == ({"ready": 2}, {"ready": 1, "waiting": 1})

    lease = bench.claim(here)
    assert (lease.task_id, lease.priority) == (second, 5)
    assert bench.client.edit_tasks([second], priority=1).edited == []  # somebody holds it
    third = bench.claim(here)
    assert (third.task_id, third.brief) == (later, {"n": 3})
    assert bench.client.handover(later).title == "The third"

    assert sorted(bench.client.undo_change(moved.change_id).restored) == sorted([first, held_back])
    assert bench.claim(here).task_id == first
    bench.idle(there)
    audit(bench)


def test_a_task_takes_its_unique_key_to_another_queue(bench: Bench) -> None:
    """It stays if the key has a task there. Its id is no conflict in the queue that it has left."""
    here, there, key = bench.queue(), bench.queue(), bench.name("unique")
    first = bench.enqueue(here, unique_key=key)
    moved = bench.client.edit_tasks([first], queue=there)
    assert bench.enqueue(there, unique_key=key) == first
    assert bench.enqueue(here, task_id=first) == first
    second = bench.enqueue(here, unique_key=key)
    assert second != first
    assert first in bench.client.edit_tasks([second], queue=there).passed_over[second]
    assert bench.client.undo_change(moved.change_id).restored == []

    bench.ok(bench.claim(here))
    assert bench.client.undo_change(moved.change_id).restored == [first]
    assert bench.enqueue(here, unique_key=key) == first
    assert (bench.counts(here), bench.counts(there)) == ({"ready": 1, "done": 1}, {})
    audit(bench)


def test_cancelled_tasks_come_back_in_their_order(bench: Bench) -> None:
    """The new task of one waits for the new task of what it has waited for."""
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


def test_an_earlier_brief_comes_back(bench: Bench) -> None:
    """What an edit has taken away is kept. It comes back unless a later edit stands."""
    queue = bench.queue()
    task_id = bench.enqueue(queue, brief={"title": "Old"})
    one = bench.client.edit_tasks([task_id], brief={"title": "New"})
    two = bench.client.edit_tasks([task_id], priority=7)
    assert bench.client.undo_change(one.change_id).restored == []
    assert bench.client.undo_change(two.change_id).restored == [task_id]
    assert (bench.task(task_id).brief, bench.task(task_id).priority) == ({"title": "New"}, 0)
    assert bench.client.undo_change(one.change_id).restored == [task_id]
    assert bench.task(task_id).brief == {"title": "Old"}
    audit(bench)


def test_a_task_of_no_use_is_cancelled_in_time(bench: Bench) -> None:
    """Nobody gets an expired task. Whoever waits for one goes on, what is under it ends with it, and a lease
    ends with its task.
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
    with bench.refused("stale_lease"):  # which settles it first
        bench.client.submit(held, token, "late", bench.name("k"))
    assert bench.claim(queue).task_id == kept
    assert bench.claim(queue).task_id == after
    bench.idle(queue)
    assert {bench.state(one) for one in (ready, held, child)} == {"cancelled"}
    assert "expired" in (bench.task(ready).cancel_reason or "")
    audit(bench)
