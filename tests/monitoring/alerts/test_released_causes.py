"""Alerts that an earlier release opened keep working, although it grouped errors differently."""

from __future__ import annotations

import pytest

import tessera
from tessera.testing import World
from tests.monitoring.alerts.polling import fail_with
from tests.monitoring.alerts.rules import poll_once

pytestmark = pytest.mark.empty_database


RELEASED_CAUSE = "2d6b1489f8fb"  # what earlier releases computed for both errors
ERRORS = ["HTTP 429", "HTTP 500"]


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_the_cause_id_of_an_open_alert_still_selects_its_tasks(
    engine: str, world: World, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command and the link in messages that were already sent name that id."""
    directory = request.getfixturevalue("tmp_path")
    url = request.getfixturevalue("dsn") if engine == "postgres" else str(directory / "store.db")
    with tessera.open(url) as store:
        store.define_queue("q", max_attempts=1)
        poll_once(store, world.runtime())
        dead = fail_with(store, ERRORS)
        with monkeypatch.context() as released:
            released.setattr("tessera.core.error_causes.cause_of", lambda error: RELEASED_CAUSE)
            poll_once(store, world.runtime())
        fail_with(store, ["no disk"])
        (alert,) = store.alerts().alerts
        assert alert.text.endswith(f"--cause {RELEASED_CAUSE}")

        found = [task.task_id for task in store.find_tasks(cause=RELEASED_CAUSE).tasks]
        assert sorted(found) == sorted(dead)
        store.requeue_tasks(found)
        poll_once(store, world.runtime())
        assert [alert.text.splitlines()[0] for alert in store.alerts().alerts] == ["no disk"]
