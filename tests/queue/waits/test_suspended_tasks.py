"""Counts, filters and rows agree on which ready tasks are shown as waiting."""

from contextlib import closing

import pytest

from tessera.errors import InvalidState
from tessera.storage.sqlite import migrate
from tests.support.raw_sql import open_sqlite

FOR_MESSAGE = {"mailboxes": [{"name": "inbox"}]}


def suspend(family, kind, **waits):
    family.store.enqueue(queue=family.queue, kind=kind, brief={}, labels={"user": kind}, budget_usd=1)
    family.lease = family.claim(kind)
    if kind == "costly":
        family.record("ask", model="large", cost_usd=2)
    family.update(suspend=True, **waits)
    return family.id


def waiting(family):
    """Return the reasons of the waiting tasks, oldest first, after checking that every view agrees."""
    store = family.store
    queue = family.queue
    rows = store.tasks(queue=queue).tasks
    health = store.health().queues[queue]
    assert store.backlog(queue).suspended == health.suspended
    assert store.count_tasks(queue=queue, state="ready") == health.ready == store.backlog(queue).ready
    for state in ("ready", "waiting"):
        shown = [row for row in rows if ("waiting" if row.wait_reason else row.state) == state]
        assert getattr(health.as_shown(), state) == len(shown)
        chats = [row for row in shown if row.kind == "chat"]
        for more, expected in (
            ({}, shown),
            ({"id_prefix": "t_"}, shown),
            ({"kind": "chat"}, chats),
            ({"labels": {"user": "chat"}}, chats),
        ):
            which = dict(queue=queue, state=state, as_shown=True, **more)
            assert store.count_tasks(**which) == len(expected)
            for sort in ("newest", "oldest"):
                first = store.find_tasks(sort=sort, limit=2, **which)
                rest = store.find_tasks(sort=sort, after=first.next, **which).tasks if first.next else []
                assert sorted(row.task_id for row in first.tasks + rest) == sorted(
                    row.task_id for row in expected
                )
    return [row.wait_reason for row in rows if row.wait_reason]


def test_tasks_wait_until_they_are_woken_or_due(family):
    store = family.store
    store.release(family.id, family.lease.fencing_token, delay_seconds=900)
    chat = suspend(family, "chat", **FOR_MESSAGE)
    store.enqueue(queue=family.queue, kind="later", brief={}, delay_seconds=900)
    store.enqueue(queue=family.queue, kind="next", brief={}, depends_on=[chat])
    suspend(family, "nap", wake_in=60)
    costly = suspend(family, "costly", await_budget=True)
    assert waiting(family) == ["messages", "dependencies", "timer", "budget"]
    for task_id, advice in ((costly, "answer TASK allow"), (chat, "tessera tell")):
        with pytest.raises(InvalidState, match=advice):
            store.resume(task_id, "allow")

    store.send_message(chat, "hello", mailbox="inbox")
    family.submit(family.claim("chat"), ok=False, retry=True)
    assert store.task(chat).wait_reason is None
    family.world.pass_seconds(60)
    assert waiting(family) == ["dependencies", "budget"]


@pytest.mark.parametrize("waits", [FOR_MESSAGE, {"wake_in": 60}])
def test_a_requeued_task_is_ready_until_it_is_suspended_again(family, waits):
    family.store.cancel(suspend(family, "chat", **waits), "by mistake")
    family.store.requeue_tasks([family.id])
    assert waiting(family) == []
    family.lease = family.claim("chat")
    family.update(suspend=True, **waits)
    assert len(waiting(family)) == 1


def test_resume_names_the_budget_that_a_child_waits_for(family):
    parent = suspend(family, "costly", children=family.children(g="a"), groups=["g"])
    assert family.store.claim(family.queue, "w", ["a"]) is None
    assert list(family.store.child_results(parent).suspended.values()) == ["budget"]
    with pytest.raises(InvalidState, match="waits for its budget"):
        family.store.resume(parent, "allow")


def test_an_upgrade_marks_the_messages_in_the_history_as_received(store, tmp_path):
    task_id = store.enqueue(queue="q", kind="k", brief={})
    for text in ("read", "unread"):
        store.send_message(task_id, text)
    detail = {"type": "received", "mailbox": "default", "number": 1}
    store.record_steps(
        task_id, store.claim("q", "w").fencing_token, [{"key": "a", "name": "receive", "detail": detail}]
    )
    (script,) = (text for version, _, text in migrate.migrations() if version == 36)
    with closing(open_sqlite(tmp_path / "store.db")) as file:
        file.execute(
            "update task_messages set is_received = 0;" + script[script.index("update task_messages") :]
        )
    assert [each.is_received for each in store.task_messages(task_id).messages] == [True, False]
