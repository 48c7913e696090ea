"""Run the pipelines with the installed version, on a SQLite store in the working directory."""

from __future__ import annotations

import importlib
from collections.abc import Collection
from pathlib import Path
from typing import Any

import tessera
from tests.system.released.pipelines.driver import opened, run_ready
from tests.system.released.pipelines.inputs import tasks
from tests.system.released.pipelines.tasks import DAY

STORE = "store.db"
ROUNDS = 4
STOPS_MAX = 3
stopped: set[str] = set()  # the pipelines that needed an operator


def run(name: str) -> None:
    """Run one pipeline until it waits or ends, and append its calls to its own log."""
    (log := Path(f"{name}.log")).touch()
    tasks.LOG = log
    run_ready([name], tasks.app)


def finish(names: Collection[str]) -> dict[str, Any]:
    """Approve until the named pipelines have ended. Return their results, and all calls since the start."""
    tasks.RESUMED.touch()
    for day in range(1, ROUNDS + 1):
        importlib.reload(tasks)  # resets global variables, as a new process would
        with opened(STORE, day * DAY, tasks.app) as store:
            for question in store.questions(open=True).questions:
                store.answer(question.question_id, True)
            for name in names:
                run(name)
                for _ in range(STOPS_MAX):
                    task = store.task(name, follow=True)
                    if task.state == "dead" and "--reuse-changed" in task.last_error:
                        stopped.add(name)
                        store.requeue(task.task_id, on_change="reuse")
                        run(name)
            outcomes = {name: outcome(store, name) for name in names}
    return outcomes


def outcome(store: tessera.Tessera, name: str) -> dict[str, Any]:
    try:
        result = store.result(name, timeout=0)
    except (tessera.errors.TaskFailed, TimeoutError) as error:
        result = repr(error)
    return {"result": result, "calls": sorted(Path(f"{name}.log").read_text().splitlines())}
