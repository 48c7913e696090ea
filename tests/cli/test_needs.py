"""`tessera work` holds a step whose needed task has failed, and `tessera retry` resumes it."""

from tessera.core import needs

WORK = ("work", "q", "--once", "--poll", "0.01", "--")


def test_a_step_runs_only_after_a_successful_retry(cli, store, enqueue) -> None:
    store.define_queue("q", max_attempts=1)
    first = enqueue(title="Implement B")
    step = enqueue(labels=needs.mark(1), depends_on=[first])
    cli(*WORK, "false")
    cli(*WORK, "cat")
    assert store.task(step).wait_reason == "input"

    cli("retry", first)
    assert store.task(step).wait_reason == "dependencies"
    cli(*WORK, "cat")
    cli(*WORK, "cat")

    assert store.task(step).state == "done"
