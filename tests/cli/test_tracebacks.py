"""Failures on the command line: tracebacks, `--no-retry` and the results of children."""

from __future__ import annotations

from tessera.worker import Worker


def test_show_points_to_the_traceback_in_the_logs(cli, store) -> None:
    store.define_queue("q")
    task_id = store.enqueue(queue="q", kind="k", brief={})
    worker = Worker("q", store)

    @worker.handles()
    def read_text(lease, context):
        return lease.brief["text"]

    worker.run_once()

    assert f"tessera logs {task_id} shows any traceback" in cli("tasks", "show", task_id).stdout
    assert ", in read_text" in cli("logs", task_id).stdout


def test_a_child_that_fails_without_retry_is_listed(cli, store) -> None:
    store.define_queue("q")
    parent = store.enqueue(queue="q", kind="k", brief={})
    store.claim("q", "w")
    child, _ = cli.json("fan-out", parent, "1", '[{"brief": {}}, {"brief": {}}]')["children"]
    store.claim("q", "w")

    assert "--no-retry requires --failed" in cli("submit", child, "1", "1", "--no-retry", code=2).stderr
    cli("submit", child, "1", "--failed", "--no-retry", "--error", "hopeless")

    page = cli("tasks", "children", parent, "--limit", "1")
    assert page.stdout.splitlines()[-1].split() == [child, "k", "failed", "hopeless"]
    assert page.stderr.startswith("More: --after ")
