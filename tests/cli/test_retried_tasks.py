"""People see a retried task once. JSON, CSV and exit codes keep every try."""

from __future__ import annotations

import re
import shlex

import pytest

LISTS = ["tasks list", "tasks overview", "search", "results"]


def fail(store) -> None:
    lease = store.claim("q", "ann")
    store.submit(lease.task_id, lease.fencing_token, None, lease.task_id, ok=False, error="timeout")


@pytest.fixture
def failed(store, enqueue) -> None:
    store.define_queue("q", max_attempts=1)
    enqueue(task_id="first", title="Report")
    fail(store)


@pytest.fixture
def latest(store, failed) -> str:
    """The id under which the task `first` succeeded, at its second retry."""
    store.requeue("first")
    fail(store)
    task_id = store.requeue("first")
    store.submit(task_id, store.claim("q", "ann").fencing_token, "It worked.", "key")
    return task_id


def test_lists_show_only_the_latest_try(any_cli, latest) -> None:
    for view in map(str.split, LISTS):
        shown = any_cli(*view).stdout

        assert shown.count("Report") == 1
        assert latest in shown
        assert "Report" not in any_cli(*view, "--state", "failed").stdout
        assert any_cli(*view, "--json").stdout.count('"state":"dead"') == 2


@pytest.mark.parametrize("view", ["tasks show", "tasks results", "results", "logs"])
def test_the_first_id_leads_to_the_answer(cli, latest, view) -> None:
    shown = cli(*view.split(), "first").output

    assert "It worked." in shown
    assert not re.findall(r"tessera retry|requeue|\bdead\b|brief", shown)  # an id may contain "dead"


def test_programs_still_get_the_named_try(cli, latest) -> None:
    waited = cli("tasks", "wait", "first", code=1)

    assert "It worked." in waited.stdout
    cli(*shlex.split(waited.stderr.rpartition(": tessera ")[2]))
    assert cli.json("tasks", "wait", "first", code=1)["tasks"][0]["state"] == "dead"
    assert cli.json("tasks", "show", "first")["state"] == "dead"
    assert len(cli.json("tasks", "results", "first")["results"]) == 1


def test_an_earlier_error_is_found_once(cli, latest) -> None:
    _, row = cli("search", "timeout").stdout.splitlines()

    assert f"retried as {latest}" in row
    assert "failed" not in row


@pytest.mark.parametrize("view", ["tasks list", "tasks overview", "search --sort oldest"])
def test_earlier_tries_do_not_use_up_a_page(cli, store, enqueue, latest, view) -> None:
    for task_id in ("second", "third"):
        enqueue(task_id=task_id)
        fail(store)

    page = cli(*view.split(), "--state", "failed", "--limit", "1")

    assert [line.split()[0] for line in page.stdout.splitlines()] == ["task", "second"]
    assert "More: --after second" in page.stderr


def test_a_task_whose_retry_was_undone_has_failed(cli, failed) -> None:
    cli("tasks", "undo", cli.json("retry", "--all")["change_id"])

    for view in ("tasks list", "search", "results", "tasks show first"):
        shown = cli(*view.split()).stdout
        assert "failed" in shown
        assert "cancelled" not in shown
    assert "Report" in cli("tasks", "list", "--state", "cancelled").stdout


def test_a_cancelled_retry_brings_back_the_latest_failure(cli, store):
    store.define_queue("once", max_attempts=1)
    first = latest = store.enqueue("once", "Print it")
    for error in ("no paper", "no ink"):
        lease = store.claim("once", "w")
        store.submit(latest, lease.fencing_token, None, latest, ok=False, error=error)
        latest = store.retry(latest)
    store.cancel(latest)

    assert "no ink" in cli("results", first).stdout
    assert cli("tasks", "overview", "--queue", "once").stdout.count("Print it") == 1
