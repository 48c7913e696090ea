"""Create an archive of half-finished pipelines, with a checkout of the release:

    PYTHONPATH=CHECKOUT/src python -m tests.system.released.pipelines.make VERSION

For each engine, the archive has the store, the logs of the calls so far, and `finished.json`, which shows how
the release itself finished the pipelines.
"""

from __future__ import annotations

import json
import multiprocessing
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
from contextlib import chdir
from pathlib import Path

import tessera
from tessera.testing.postgres import Server, database
from tests.system.released.pipelines.driver import finish, opened, run_ready
from tests.system.released.pipelines.tasks import HOUR, RESULTS, app

KILLED = [name for name in RESULTS if name.startswith("killed")]
FAILED_ONCE = ["awaiting_retry", "nested_steps"]


def answer(store: tessera.Tessera, queue: str, value: bool) -> None:
    store.answer(store.questions(queue=queue, open=True).questions[0].question_id, value)


def run_until_killed(url: str, queue: str, seconds: int) -> None:
    with opened(url, seconds):
        run_ready([queue])


def start(url: str) -> None:
    """Bring each pipeline into the state that it is named after."""
    queues = [queue for queue in app.queues if queue not in KILLED + FAILED_ONCE]
    with opened(url, 0) as store:
        for name in RESULTS:
            app.tasks[name].options(task_id=name).enqueue()
        for queue in FAILED_ONCE:
            app.worker(queue).run_once()
        run_ready(queues)
        for queue in ("several_approvals", "several_approvals", "gathered", "requeued", "dead"):
            answer(store, queue, queue != "several_approvals")
            run_ready(queues)
        store.requeue("requeued")
    with opened(url, HOUR) as store:
        run_ready(queues)
        answer(store, "answered", True)
    for seconds, queue in enumerate(KILLED, HOUR + 1):
        worker = multiprocessing.get_context("spawn").Process(
            target=run_until_killed, args=(url, queue, seconds)
        )
        worker.start()
        worker.join()
        assert worker.exitcode == -signal.SIGKILL


def record(url: str, target: Path) -> None:
    with tempfile.TemporaryDirectory() as directory, chdir(directory):
        start(url)
        shutil.copytree(directory, target)
        if target.name == "postgres":
            dump = subprocess.check_output(["pg_dump", "--no-owner", "--no-privileges", "--inserts", url])
            lines = [line for line in dump.splitlines(keepends=True) if not line.startswith(b"\\")]
            (target / "store.sql").write_bytes(b"".join(lines))
        finished = finish(url)
    for name, result in RESULTS.items():
        assert finished[name]["result"] == result, (name, finished[name])
    (target / "finished.json").write_text(json.dumps(finished))


def main(version: str) -> None:
    with tempfile.TemporaryDirectory() as directory, Server() as server, database(server.dsn) as dsn:
        record("store.db", Path(directory, "sqlite"))
        record(dsn, Path(directory, "postgres"))
        with tarfile.open(Path(__file__).with_name(f"{version}.tar.xz"), "w:xz") as archive:
            archive.add(directory, ".")


if __name__ == "__main__":
    main(sys.argv[1])
