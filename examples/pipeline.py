"""A pipeline: each task starts once its dependencies finish, and receives their outputs in its lease.

python examples/pipeline.py
"""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

import tessera
from tessera.library import Tessera
from tessera.models import Lease
from tessera.worker import Context, Failed, Worker

CITIES = {"oslo": [3, -1, 2], "cairo": [29, 31, 30], "atlantis": []}


def plan(store: Tessera, day: str) -> str:
    """Enqueue one day's tasks. Explicit task ids make this idempotent: existing tasks are left unchanged."""
    measured = [
        store.enqueue(queue="weather", kind="measure", task_id=f"{day}:{city}", brief={"city": city})
        for city in CITIES
    ]
    return store.enqueue(
        queue="weather", kind="report", task_id=f"{day}:report", brief={"day": day}, after=measured
    )


def measure(lease: Lease, context: Context) -> Any:
    """Return a city's mean temperature. Raising `Failed` fails the attempt with the given message."""
    degrees = CITIES[lease.brief["city"]]
    if not degrees:
        raise Failed(f"no thermometer in {lease.brief['city']}")
    return {"city": lease.brief["city"], "mean": sum(degrees) / len(degrees)}


def report(lease: Lease, context: Context) -> Any:
    """Report the warmest city. A dead dependency does not block this task, so check each one's state."""
    means = [task.output for task in lease.dependencies if task.state == "done"]
    missing = [task.task_id.partition(":")[2] for task in lease.dependencies if task.state != "done"]
    return {"warmest": max(means, key=lambda mean: mean["mean"])["city"], "without": missing}


with tempfile.TemporaryDirectory() as directory, tessera.open(str(Path(directory) / "store.db")) as store:
    store.define_queue("weather", max_attempts=2, backoff_base_seconds=0)
    last = plan(store, "2026-11-30")
    assert plan(store, "2026-11-30") == last
    view = store.task(last)
    print(f"{view.task_id} is waiting for {view.pending_deps} dependencies.")

    worker = Worker("weather", store, name="station", parallel=2)
    worker.handles("measure")(measure)
    worker.handles("report")(report)
    worker.run(drain=True)

    output = store.result(last)
    print(f"Warmest: {output['warmest']}; no data for {', '.join(output['without'])}.")
    dead = store.task("2026-11-30:atlantis")
    print(f"Cause: {dead.last_error}, after {dead.failures} attempts.")
