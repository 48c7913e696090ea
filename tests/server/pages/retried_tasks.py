"""Check that the pages agree on their counts while tasks are retried, dismissed and removed."""

import re

import tessera
from tessera.core.states import STATES
from tests.server.pages.ui_client import UiClient


def fail_next(store: tessera.Tessera, queue: str, error: str = "gateway timeout") -> None:
    """Fail a queue's next task."""
    lease = store.claim(queue, "w")
    store.submit(lease.task_id, lease.fencing_token, None, lease.task_id, ok=False, error=error)


def finish_next(store: tessera.Tessera, queue: str, output: object) -> None:
    """Complete a queue's next task."""
    lease = store.claim(queue, "w")
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)


def check_counts(store: tessera.Tessera, ui: UiClient) -> None:
    """Take a new store's tasks through every kind of retry, and compare all pages after each step."""

    def numbers(path, pattern):
        return [int(number) for number in re.findall(pattern, ui.http.get(path).text)]

    def rows(query):
        return ui.http.get(f"/admin/tasks?{query}").text.count("<tr data-key")

    def agree(**counts):
        expected = [counts.get(state, 0) for state in STATES]
        total = sum(counts.values())
        for path in ("/admin", "/admin/queues/jobs"):
            assert numbers(path, r"</span><b>(\d+)</b>") == expected, path
        for query in ("", "queue=jobs", "text=report"):
            assert numbers(f"/admin/tasks?{query}", r'"count">(\d+)') == [total, *expected], query
            assert rows(query) == total, query
        assert numbers("/admin/tasks?labels=a%3Db&kind=k&sort=changed", r'"count">(\d+)') == [total]
        assert [rows(f"state={state}") for state in STATES] == expected
        assert sum(group.count for group in store.failures()) == counts.get("dead", 0)

    def add():
        return store.enqueue(queue="jobs", kind="k", brief={"do": "report"}, labels={"a": "b"})

    def retry(task_id):
        (new_id,) = store.requeue_tasks([task_id]).requeued.values()
        return new_id

    store.define_queue("jobs", max_attempts=1)
    first = add()
    fail_next(store, "jobs")
    second = retry(first)
    agree(ready=1)
    fail_next(store, "jobs")
    agree(dead=1)
    store.cancel(retry(second), "undone")
    agree(dead=1)
    store.dismiss_tasks([second])
    agree(dismissed=1)
    retry(second)
    finish_next(store, "jobs", "At last")
    agree(done=1)
    assert rows("history=1") == 4
    assert "At last" in ui.get(f"/admin/tasks/{first}").text

    other = add()
    store.cancel(other, "not now")
    store.cancel(retry(other), "nor now")
    agree(done=1, cancelled=1)
    other = retry(other)
    fail_next(store, "jobs")
    retry(other)
    store.set_retention("tasks", "*", 0)
    assert store.remove_expired()
    agree(ready=1)
