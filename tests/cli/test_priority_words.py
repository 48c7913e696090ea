"""A priority's words mean the same when a task is added, edited or scheduled."""

import pytest


@pytest.fixture
def high(cli, store):
    cli("enqueue", "jobs", "Fix the outage", "--id", "urgent", "--priority", "high")
    return store.task("urgent").priority


def test_editing_a_task(cli, store, high):
    cli("enqueue", "jobs", "Write the report", "--id", "report")
    cli("tasks", "edit", "report", "--priority", "high")

    assert store.task("report").priority == high > 0


def test_defining_a_schedule(cli, store, high):
    task = ("--queue", "jobs", "--kind", "poll", "--brief", "{}")
    cli("schedules", "define", "news", "--every", "15m", *task, "--priority", "high")

    assert store.schedules()[0].task["priority"] == high > 0
