"""An alert about dead tasks is open exactly while triage lists one of them as unresolved."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tessera.library import Tessera
from tessera.testing import World
from tests.monitoring.alerts.polling import fail_with
from tests.monitoring.alerts.rules import poll_once

Poll = Callable[[], list[int]]


@pytest.fixture
def poll(store: Tessera, world: World) -> Poll:
    """A function that updates the alerts and returns the number of tasks in each open one."""

    def poll() -> list[int]:
        poll_once(store, world.runtime())
        return [alert.tasks for alert in store.alerts().alerts]

    store.define_queue("q", max_attempts=1)
    poll()
    return poll


def test_an_undone_requeue_does_not_close_the_alert(store: Tessera, poll: Poll) -> None:
    """The task counts as resolved again once it is requeued a second time."""
    first, second = fail_with(store, ["no disk"] * 2)
    assert poll() == [2]
    store.undo_change(store.requeue_tasks([first]).change_id)
    store.dismiss_tasks([second])
    assert poll() == [1]
    store.requeue(first)
    assert poll() == []


def test_a_task_dismissed_before_the_poll_opens_no_alert(store: Tessera, poll: Poll) -> None:
    """No later event would close it."""
    store.dismiss_tasks(fail_with(store, ["no disk"]))
    assert poll() == []


def test_an_alert_grows_and_shrinks_in_one_poll(store: Tessera, poll: Poll) -> None:
    """It stays open for the new task and no longer counts the dismissed ones."""
    dead = fail_with(store, ["no disk"] * 2)
    assert poll() == [2]
    store.dismiss_tasks(dead)
    fail_with(store, ["no disk"])
    assert poll() == [1]
