"""A command that did not do what was asked fails."""

import pytest

from tessera.core.errors import NotFound


@pytest.mark.parametrize(
    ("arguments", "difference"),
    [
        (("echo 5",), "a different input"),
        (("echo 5", "--wait"), "a different input"),
        (("echo 4", "--kind", "other"), "the kind task"),
        (("echo 4", "--depends-on", "q0"), "other dependencies"),
    ],
)
def test_an_id_that_belongs_to_another_task_is_refused(any_cli, arguments, difference) -> None:
    any_cli("enqueue", "q", "first", "--id", "q0")
    for _ in range(2):
        assert any_cli("enqueue", "q", "echo 4", "--id", "q1").stdout == "q1\n"

    result = any_cli("enqueue", "q", *arguments, "--id", "q1", code=1)
    assert f"q1 already exists with {difference}" in " ".join(result.stderr.split())
    assert result.stdout == ""


def test_a_file_with_an_id_that_belongs_to_another_task_fails(any_cli, store, tmp_path) -> None:
    (tmp_path / "t.csv").write_text("task_id,n\na,1\n")
    for _ in range(2):
        any_cli("enqueue", "q", "--file", "t.csv")
    (tmp_path / "t.csv").write_text("task_id,n\na,2\nb,3\n")

    assert "a (row 2) already exists" in any_cli("enqueue", "q", "--file", "t.csv", "--wait", code=1).stderr
    assert store.task("b").state == "ready"


def test_a_unique_key_still_deduplicates_another_input(cli) -> None:
    first = cli("enqueue", "q", "one", "--unique-key", "k").stdout
    assert cli("enqueue", "q", "two", "--unique-key", "k", "--id", "new").stdout == first


@pytest.fixture
def retry(store, enqueue):
    """The id of the queued retry of the failed task `old`."""
    store.submit(
        enqueue(task_id="old"), store.claim("q", "w").fencing_token, None, "k", ok=False, retry=False
    )
    return store.requeue("old")


def test_an_edit_follows_a_retry(cli, store, retry) -> None:
    cli("tasks", "edit", "old", "--priority", "5")
    assert store.task(retry).priority == 5


@pytest.mark.parametrize("command", [("cancel",), ("tasks", "cancel")])
def test_a_cancellation_follows_a_retry(cli, store, retry, command) -> None:
    cli(*command, "old")
    assert store.task(retry).state == "cancelled"
    cli("tasks", "cancel", "old")  # repeating it is harmless


def test_a_dismissal_follows_a_retry(cli, store, retry) -> None:
    store.submit(retry, store.claim("q", "w").fencing_token, None, "again", ok=False, retry=False)
    cli("tasks", "dismiss", "old")
    assert store.task(retry).cancel_reason


@pytest.mark.parametrize("command", [("cancel",), ("edit", "--priority", "5"), ("dismiss",), ("requeue",)])
@pytest.mark.parametrize("task_id", ["done", "unknown"])
def test_a_named_task_that_is_skipped_is_a_failure(cli, store, enqueue, command, task_id) -> None:
    store.submit(enqueue(task_id="done"), store.claim("q", "w").fencing_token, None, "k")
    cli("tasks", *command, task_id, code=1)


def test_an_incomplete_undo_is_a_failure(cli, store, enqueue) -> None:
    store.cancel(enqueue(task_id="old"), "No.")
    change_id = store.requeue_tasks(["old"]).change_id
    store.claim("q", "w")
    cli("tasks", "undo", change_id, code=1)


def test_a_missing_queue_names_the_call_that_creates_it(store) -> None:
    with pytest.raises(NotFound, match=r'store\.define_queue\("garden"\)'):
        store.enqueue("garden", "Prune the roses")
    with pytest.raises(NotFound, match=r'store\.define_queue\("garden"\)'):
        store.enqueue_batch([{"queue": "garden", "kind": "k", "brief": {}}])
