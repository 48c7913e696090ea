"""Crashes during a commit that several threads share."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

import tessera
from tessera.testing import die_at
from tests.system.crash import threaded_workload
from tests.system.crash.invariants import assert_consistent

SCRIPT = str(Path(threaded_workload.__file__))


@pytest.mark.costly
@pytest.mark.parametrize("nth", [3, 24])
@pytest.mark.parametrize("point", ["commit.before", "commit.written", "commit.synced"])
def test_crash_in_shared_commit(tmp_path: Path, point: str, nth: int) -> None:
    """Acknowledged operations survive the crash, and unacknowledged ones are safe to retry."""
    path = str(tmp_path / "store.db")
    directory = str(tmp_path)
    die_at(f"{point}:{nth}", [sys.executable, SCRIPT, path, directory])
    with tessera.open(path) as store:
        assert_consistent(path)
        _assert_no_acknowledged_write_lost(store, tmp_path)

    threaded_workload.run(path, directory)

    with tessera.open(path) as store:
        assert_consistent(path)
        _assert_no_acknowledged_write_lost(store, tmp_path)
        tasks = store.tasks(limit=1_000).tasks
        assert {task.task_id for task in tasks} == threaded_workload.TASKS
        assert {(task.state, task.attempts, task.failures) for task in tasks} == {("done", 1, 0)}


def _assert_no_acknowledged_write_lost(store: tessera.Tessera, directory: Path) -> None:
    claimed = {
        (event.task_id, event.fencing_token)
        for event in store.events(limit=10_000)
        if event.type == "claimed"
    }
    for file in directory.glob("responses-*"):
        for name, response in threaded_workload.recorded_responses(file):
            if name.startswith("enqueue"):
                assert store.task(response).task_id == response
            elif name.startswith("claim"):
                assert (response["task_id"], response["fencing_token"]) in claimed
            else:
                (result,) = store.results(response["task_id"])
                assert (result.sha256, result.idempotency_key) == (
                    response["sha256"],
                    response["idempotency_key"],
                )
