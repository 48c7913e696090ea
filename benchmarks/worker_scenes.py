"""Empty steps and tasks through a worker on a SQLite file or its service, for `benchmarks.against`.

    python -m benchmarks.worker_scenes DIRECTORY

Reads the names of scenes, and prints each one's calls per second and CPU seconds per call. It also runs
against version 0.5.
"""

from __future__ import annotations

import gc
import itertools
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass

import tessera

TEXT = "x" * 250
TIMED_CALLS = 640


@dataclass
class Doc:
    """The argument and the result of every step and task."""

    number: int
    text: str


@dataclass(frozen=True)
class Scene:
    """A load. `unit` is "step", "typed task" or "plain task"."""

    unit: str
    is_async: bool
    concurrency: int = 1
    over_http: bool = False


SCENES = {
    "sync step": Scene("step", False),
    "async step": Scene("step", True),
    "sync typed task, 8 at once": Scene("typed task", False, 8),
    "async typed task, 8 at once": Scene("typed task", True, 8),
    "sync typed task, 64 at once": Scene("typed task", False, 64),
    "async typed task, 64 at once": Scene("typed task", True, 64),
    "plain task, 64 at once": Scene("plain task", True, 64),
    "task over HTTP, 1 at once": Scene("plain task", True, 1, over_http=True),
    "task over HTTP, 8 at once": Scene("plain task", True, 8, over_http=True),
    "task over HTTP, 64 at once": Scene("plain task", True, 64, over_http=True),
}


class Quiet:
    """A listener that prints nothing."""

    def settled(self, report: object) -> None:
        """Ignore the report. The results are checked afterwards."""

    def cannot_claim(self, trouble: Exception) -> None:
        """End the measurement."""
        raise trouble


_numbers = itertools.count()
_marks: dict[int, Callable[[], None]] = {}  # by the number of the call that runs them


def echo(doc: Doc) -> Doc:
    """Count the call and return the argument."""
    if mark := _marks.pop(next(_numbers), None):
        mark()
    return doc


async def echo_async(doc: Doc) -> Doc:
    """Count the call and return the argument."""
    return echo(doc)


def run(scene: Scene, calls: int, directory: str, start: Callable[[], None], end: Callable[[], None]) -> None:
    """Run a scene on a new store, with `calls` steps or tasks between the calls of `start` and `end`."""
    margin = 16 + 3 * scene.concurrency  # before and after those calls, so that the worker is warm and full
    docs = [Doc(number, TEXT) for number in range(calls + 2 * margin)]
    first = next(_numbers) + 1
    _marks[first + margin] = start
    _marks[first + margin + calls] = end
    with tempfile.TemporaryDirectory(dir=directory) as own:
        work = _run_plain if scene.unit == "plain task" else _run_typed
        work(scene, docs, f"{own}/store.db")
    if next(_numbers) != first + len(docs):
        raise RuntimeError(f"{scene} did not make every call exactly once")


def _run_typed(scene: Scene, docs: list[Doc], path: str) -> None:
    def flow(context: tessera.SyncTaskContext) -> None:
        for doc in docs:
            context.step("echo", echo, doc)

    async def flow_async(context: tessera.TaskContext) -> None:
        for doc in docs:
            await context.step("echo", echo_async, doc)

    app = tessera.App(path)
    if scene.unit == "step":
        handles = [app.task(flow_async if scene.is_async else flow).enqueue()]
    else:
        handles = app.task(echo_async if scene.is_async else echo).enqueue_many(docs)
    app.worker(parallel=scene.concurrency, listener=Quiet()).run(drain=True)
    handles[-1].result(timeout=0)
    app.close()


def _run_plain(scene: Scene, docs: list[Doc], path: str) -> None:
    with tessera.open(path) as store:
        store.define_queue("q")
        for first in range(0, len(docs), 1_000):
            batch = docs[first : first + 1_000]
            store.enqueue_batch({"queue": "q", "kind": "empty", "brief": vars(doc)} for doc in batch)
        key = store.issue_key(scopes=["admin"]).key if scene.over_http else None
    if key is None:
        _drain(scene, path)
        return
    command = [sys.executable, "-m", "tessera.cli.main", "serve", "--store", path, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as service:
        try:
            with tessera.Client(service.stdout.readline().strip(), key) as client:
                _drain(scene, client)
        finally:
            service.kill()


def _drain(scene: Scene, store: str | tessera.Client) -> None:
    worker = tessera.Worker("q", store, parallel=scene.concurrency, listener=Quiet())

    @worker.handles("empty")
    async def empty(lease: tessera.Lease, context: tessera.Context) -> None:
        echo(lease.brief)

    worker.run(drain=True)


def time_scene(name: str, directory: str) -> None:
    """Time one scene."""
    times: list[tuple[float, float]] = []

    def mark() -> None:
        times.append((time.perf_counter(), time.process_time()))

    gc.collect()
    scene = SCENES[name]
    calls = TIMED_CALLS * (max(1, scene.concurrency // 8) if scene.over_http else 1)
    run(scene, calls, directory, mark, mark)
    (start, start_cpu), (end, end_cpu) = times
    print(json.dumps([calls / (end - start), (end_cpu - start_cpu) / calls]), flush=True)


if __name__ == "__main__":
    for line in sys.stdin:
        time_scene(line.strip(), sys.argv[1])
