"""Manage the worker processes: start, kill, replace and stop them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from tessera.library import Tessera

ROOT: Final = Path(__file__).parents[2]  # the directory that contains `examples`
GRACE_SECONDS: Final = 5  # time between SIGTERM and SIGKILL
FREEZE_SECONDS: Final = 0.05  # time for SIGSTOP to take effect


@dataclass(frozen=True, slots=True)
class KilledWorker:
    """A worker that the demo killed, and the lease it held."""

    worker: str
    task_id: str
    fencing_token: int
    what: str


class WorkerDied(Exception):
    """A worker exited unexpectedly."""


class Swarm:
    """Worker processes connected to one service. Leaving the `with` block stops them all."""

    def __init__(self, url: str, key: str, pace: float, log_path: Path) -> None:
        self._url = url
        self._key = key
        self._pace = pace
        self._log_path = log_path
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._started = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    @property
    def workers(self) -> list[str]:
        """The names of the running workers."""
        return list(self._processes)

    def start_worker(self) -> str:
        """Start one more worker and return its name."""
        self._started += 1
        name = f"worker-{self._started}"
        command = [
            sys.executable,
            "-m",
            "examples.stdlib_swarm.worker",
            "--store",
            self._url,
            "--name",
            name,
            "--pace",
            str(self._pace),
        ]
        with self._log_path.open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command,
                cwd=ROOT,
                env={**os.environ, "TESSERA_KEY": self._key},  # arguments are visible in the process list
                stdin=subprocess.PIPE,  # workers exit when this closes, even if the parent is killed
                stdout=log,
                stderr=log,
                start_new_session=True,  # Ctrl-C goes only to the parent, which then stops the workers
            )
        return name

    def check(self) -> None:
        """Raise WorkerDied if a worker has exited."""
        for name, process in self._processes.items():
            if process.poll() is not None:
                raise WorkerDied(f"{name} exited with code {process.returncode}; see {self._log_path}")

    def kill_worker(self, owner: Tessera) -> KilledWorker | None:
        """Kill a worker that holds a lease on a file task, and start a replacement.

        Return None if there is no such worker right now. The process is suspended before its lease is
        checked, so it cannot finish the task between the check and the kill.
        """
        for task in owner.tasks(state="leased", kind="file").tasks:
            process = self._processes.get(task.worker or "")
            if process is None or (task.brief["stumble"] and not task.failures):
                continue  # do not interfere with the staged failure
            process.send_signal(signal.SIGSTOP)
            time.sleep(FREEZE_SECONDS)
            current = owner.task(task.task_id)
            if (current.worker, current.fencing_token) != (task.worker, task.fencing_token):
                process.send_signal(signal.SIGCONT)
                continue
            process.kill()
            _reap(process)
            assert task.worker is not None
            del self._processes[task.worker]
            self.start_worker()
            return KilledWorker(task.worker, task.task_id, task.fencing_token, task.brief["file"])
        return None

    def end(self) -> None:
        """Terminate all workers, kill any that outlast the grace period, and wait for them to exit."""
        for process in self._processes.values():
            process.terminate()
            process.send_signal(signal.SIGCONT)  # a suspended process cannot handle SIGTERM
        deadline = time.monotonic() + GRACE_SECONDS
        for process in self._processes.values():
            try:
                process.wait(max(0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
            _reap(process)
        self._processes.clear()


def _reap(process: subprocess.Popen[bytes]) -> None:
    process.wait()
    assert process.stdin is not None
    process.stdin.close()
