"""Editing queued tasks: errors, skipped tasks and events."""

from __future__ import annotations

from contextlib import closing

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused


def test_uneditable_tasks_are_skipped(harness: StoreHarness) -> None:
    """Each skipped task has a reason. Notes and questions move with a task, and events contain no brief."""
    harness.queue("other")
    held = harness.leased()
    ended = harness.enqueue()
    waiting = harness.enqueue()
    harness.store.cancel(ended, "no need")
    harness.store.note("It is b.py.", waiting)
    done = harness.store.edit_tasks(
        [held.task_id, ended, waiting, "none"], queue="other", brief={"secret": "hushed"}
    )
    assert done.edited == [waiting]
    assert set(done.passed_over) == {held.task_id, ended, "none"}
    assert [note.text for note in harness.store.handover(waiting).notes] == ["It is b.py."]
    event = harness.log()[-1]
    assert (event.type, event.data) == ("edited", {"change": done.change_id, "edited": ["queue", "brief"]})
    assert harness.store.verify().findings == []


def test_an_invalid_edit_is_rejected(harness: StoreHarness) -> None:
    """An empty edit, an edit with an undo, an unknown queue and a non-object brief are rejected."""
    task_id = harness.enqueue()
    refused(harness, "invalid_request", harness.store.edit_tasks, [task_id])
    refused(harness, "invalid_request", harness.store.edit_tasks, [task_id], priority=1, undo="c_" + "0" * 23)
    refused(harness, "invalid_request", harness.store.edit_tasks, [task_id], brief=[1])
    refused(harness, "not_found", harness.store.edit_tasks, [task_id], queue="nowhere")
    refused(harness, "invalid_request", harness.enqueue, delay_seconds=9, cancel_after_seconds=5)
    key = harness.store.as_key(harness.store.issue_key(queues=["q"], effect_classes=["read"]).key)
    refused(harness, "scope_denied", key.edit_tasks, [task_id], priority=1)
    harness.queue("other")
    admin = harness.store.as_key(harness.store.issue_key(queues=["q"], scopes=["admin"]).key)
    refused(harness, "forbidden", admin.edit_tasks, [task_id], queue="other")


def test_edits_are_undone_last_first(harness: StoreHarness) -> None:
    """Edits are undone last first. A later edit that is still in effect blocks undoing earlier ones."""
    task_id = harness.enqueue(priority=1, brief={"title": "First"})
    edits = [
        harness.store.edit_tasks([task_id], priority=5).change_id,
        harness.store.edit_tasks([task_id], title="Second").change_id,
        harness.store.edit_tasks([task_id], priority=5).change_id,  # changes nothing
        harness.store.edit_tasks([task_id], title="Third", delay_seconds=60).change_id,
    ]
    assert harness.store.edit_tasks([task_id], undo=edits[0]).edited == []
    assert harness.store.edit_tasks([task_id], undo=edits[1]).edited == []
    seen = []
    for change_id in reversed(edits):
        assert harness.store.edit_tasks([task_id], undo=change_id).edited == [task_id]
        task = harness.store.task(task_id)
        seen.append((harness.store.handover(task_id).title, task.priority, task.not_before))
    assert seen == [("Second", 5, None), ("Second", 5, None), ("First", 5, None), ("First", 1, None)]


def test_edit_cannot_put_the_deadline_before_the_delay(harness: StoreHarness) -> None:
    ends = harness.enqueue(cancel_after_seconds=60)
    waits = harness.enqueue(delay_seconds=120)
    assert "before its delay" in harness.store.edit_tasks([ends], delay_seconds=120).passed_over[ends]
    assert harness.store.edit_tasks([waits], cancel_after_seconds=60).edited == []
    assert harness.store.edit_tasks([ends], delay_seconds=120, cancel_after_seconds=180).edited == [ends]


def test_a_stale_unique_key_does_not_block_a_requeue(harness: StoreHarness) -> None:
    """A unique key that an earlier release left in the old queue after a move does not block a requeue."""
    harness.queue("other", max_attempts=1)
    moved = harness.enqueue(unique_key="u")
    harness.store.edit_tasks([moved], queue="other")
    with closing(open_sqlite(harness.path)) as file:
        file.execute("update unique_keys set queue = (select queue from queues where name = 'q')")
    lease = harness.claim("other")
    harness.enqueue("other", unique_key="u")
    harness.fail(lease)
    harness.ok(harness.claim("other"))
    successor = harness.store.requeue(moved)
    assert (harness.state(successor), harness.enqueue("other", unique_key="u")) == ("ready", successor)
