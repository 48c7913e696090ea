"""Editing waiting tasks: what is refused, what is passed over, and what the log tells."""

from __future__ import annotations

from contextlib import closing

import apsw
from verbs.bench import Bench
from verbs.refusals import refused

VERBS = ("edit_tasks",)


def test_what_cannot_be_edited_is_passed_over(bench: Bench) -> None:
    """Each task that stays says why. What was said about a task goes with it; the log tells no brief."""
    bench.queue("other")
    held, ended, waiting = bench.leased(), bench.enqueue(), bench.enqueue()
    bench.store.cancel(ended, "no need")
    bench.store.note("It is b.py.", waiting)
    done = bench.store.edit_tasks(
        [held.task_id, ended, waiting, "none"], queue="other", brief={"secret": "hushed"}
    )
    assert done.edited == [waiting]
    assert set(done.passed_over) == {held.task_id, ended, "none"}
    assert [note.text for note in bench.store.handover(waiting).notes] == ["It is b.py."]
    line = bench.log()[-1]
    assert (line.type, line.data) == ("edited", {"change": done.change_id, "edited": ["queue", "brief"]})
    assert bench.store.verify().findings == []


def test_what_makes_no_edit_is_refused(bench: Bench) -> None:
    """Nothing to change, both an edit and an undo, a queue that is not there, a brief that is no object."""
    task_id = bench.enqueue()
    refused(bench, "invalid_request", bench.store.edit_tasks, [task_id])
    refused(bench, "invalid_request", bench.store.edit_tasks, [task_id], priority=1, undo="c_" + "0" * 23)
    refused(bench, "invalid_request", bench.store.edit_tasks, [task_id], brief=[1])
    refused(bench, "not_found", bench.store.edit_tasks, [task_id], queue="nowhere")
    refused(bench, "invalid_request", bench.enqueue, delay_seconds=9, cancel_after_seconds=5)
    key = bench.store.as_key(bench.store.issue_key(queues=["q"], effect_classes=["read"]).key)
    refused(bench, "scope_denied", key.edit_tasks, [task_id], priority=1)
    bench.queue("other")
    admin = bench.store.as_key(bench.store.issue_key(queues=["q"], scopes=["admin"]).key)
    refused(bench, "forbidden", admin.edit_tasks, [task_id], queue="other")


def test_edits_are_taken_back_one_after_the_other(bench: Bench) -> None:
    """The last first, as in an editor. A later edit that stands keeps the earlier ones from being undone."""
    task_id = bench.enqueue(priority=1, brief={"title": "First"})
    edits = [
        bench.store.edit_tasks([task_id], priority=5).change_id,
        bench.store.edit_tasks([task_id], title="Second").change_id,
        bench.store.edit_tasks([task_id], priority=5).change_id,  # changes nothing
        bench.store.edit_tasks([task_id], title="Third", delay_seconds=60).change_id,
    ]
    assert bench.store.edit_tasks([task_id], undo=edits[0]).edited == []
    assert bench.store.edit_tasks([task_id], undo=edits[1]).edited == []
    seen = []
    for change_id in reversed(edits):
        assert bench.store.edit_tasks([task_id], undo=change_id).edited == [task_id]
        task = bench.store.task(task_id)
        seen.append((bench.store.handover(task_id).title, task.priority, task.not_before))
    assert seen == [("Second", 5, None), ("Second", 5, None), ("First", 5, None), ("First", 1, None)]


def test_no_edit_lets_a_task_end_before_it_may_start(bench: Bench) -> None:
    ends, waits = bench.enqueue(cancel_after_seconds=60), bench.enqueue(delay_seconds=120)
    assert "before its delay" in bench.store.edit_tasks([ends], delay_seconds=120).passed_over[ends]
    assert bench.store.edit_tasks([waits], cancel_after_seconds=60).edited == []
    assert bench.store.edit_tasks([ends], delay_seconds=120, cancel_after_seconds=180).edited == [ends]


def test_a_key_that_was_left_in_another_queue_keeps_no_task_from_a_requeue(bench: Bench) -> None:
    """Stores have such keys, from moves that did not take them along."""
    bench.queue("other", max_attempts=1)
    moved = bench.enqueue(unique_key="u")
    bench.store.edit_tasks([moved], queue="other")
    with closing(apsw.Connection(str(bench.path))) as file:
        file.execute("update unique_keys set queue = (select queue from queues where name = 'q')")
    lease = bench.claim("other")
    bench.enqueue("other", unique_key="u")
    bench.fail(lease)
    bench.ok(bench.claim("other"))
    successor = bench.store.requeue(moved)
    assert (bench.state(successor), bench.enqueue("other", unique_key="u")) == ("ready", successor)
