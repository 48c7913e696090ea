"""The process that runs one group, and its results."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

from make.runner.groups import Check, Group, Tests

RAM_DISK = "/dev/shm"
RAM_DISK_BYTES_MIN = 4_000_000_000


class GroupProcess:
    """A group that has been started."""

    def __init__(self, group: Group, logs: Path) -> None:
        self.group = group
        self.log = logs / f"{group.name}.log"
        self.collected = 0
        self.outcomes: dict[str, str] = {}  # by test: running, passed, skipped, failed or stopped
        self.causes: dict[str, str] = {}  # the first error of each failed test
        self.seconds = 0.0
        self.cpu_seconds = 0.0
        self.status: int | None = None
        self.interrupted = False
        self._start = time.monotonic()
        self._events = logs / f"{group.name}.jsonl"
        self._events.write_bytes(b"")
        self._bytes_read = 0
        arguments = command(group, self._events)
        with self.log.open("w") as log:
            print(f"$ {shlex.join(arguments)}", file=log, flush=True)
            self._process = subprocess.Popen(
                arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def tests(self, *outcomes: str) -> list[str]:
        """Return the tests that have one of these outcomes."""
        return [test for test, outcome in self.outcomes.items() if outcome in outcomes]

    @property
    def finished(self) -> int:
        """The number of tests that have a result."""
        return len(self.tests("passed", "skipped", "failed"))

    @property
    def problem(self) -> str | None:
        """Why the group failed, unless its failed tests explain that."""
        if self.status is None or self.interrupted:
            return None
        if self.status < 0:
            return f"was killed by signal {-self.status}"
        if self.status != (1 if self.tests("failed") else 0):
            return f"exited with status {self.status}"
        if self.finished < self.collected:
            return f"ended after {self.finished} of {self.collected} tests"
        if isinstance(self.group, Tests) and not self.tests("passed", "failed"):
            return "ran no tests"
        return None

    @property
    def state(self) -> str:
        """One of running, passed, failed and stopped. A group has failed as soon as one of its tests has."""
        if self.tests("failed") or self.problem:
            return "failed"
        if self.interrupted:
            return "stopped"
        return "running" if self.status is None else "passed"

    def poll(self) -> Iterator[tuple[str, str]]:
        """Update the results, and yield the name and report of each test that has newly failed."""
        before = _cpu_seconds_of_children()
        self.status = self._process.poll()
        self.cpu_seconds += _cpu_seconds_of_children() - before
        self.seconds = time.monotonic() - self._start
        for line in self._new_lines():
            match json.loads(line):
                case ["collected", count]:
                    self.collected = count
                case ["started", test]:
                    self.outcomes.setdefault(test, "running")
                case ["skipped", test] if self.outcomes[test] == "running":
                    self.outcomes[test] = "skipped"
                case ["finished", test] if self.outcomes[test] == "running":
                    self.outcomes[test] = "passed"
                case ["failed", test, cause, report] if not self.interrupted:
                    self.outcomes[test] = "failed"
                    self.causes.setdefault(test, cause)
                    yield test, report
                case ["failed", test, _, _] if self.outcomes.get(test) != "failed":
                    self.outcomes[test] = "stopped"

    def interrupt(self) -> None:
        """Do what Ctrl-C does, so that fixtures stop their servers."""
        self.interrupted = True
        self._signal(signal.SIGINT)

    def kill(self) -> None:
        """Kill the group's processes, including descendants that have their own session."""
        if self.status is None:
            for process in psutil.Process(self._process.pid).children(recursive=True):
                with suppress(psutil.Error):
                    process.kill()
        self._signal(signal.SIGKILL)

    def _signal(self, number: int) -> None:
        with suppress(ProcessLookupError, PermissionError):  # macOS raises the latter for zombies
            os.killpg(self._process.pid, number)

    def _new_lines(self) -> list[bytes]:
        with self._events.open("rb") as file:
            file.seek(self._bytes_read)
            lines = file.read().split(b"\n")[:-1]  # the last line is still being written
        self._bytes_read += sum(len(line) + 1 for line in lines)
        return lines


def pytest_command(group: Tests) -> list[str]:
    """Return the words with which a shell starts pytest on the group's backend and Python."""
    variables = [f"BACKEND={group.backend}"] if group.backend else []
    return [*variables, group.python, "-m", "pytest"]


def command(group: Group, events: Path) -> list[str]:
    """Return the command that runs a group, and reports its tests to the file `events`."""
    if isinstance(group, Check):
        return ["sh", "-c", group.command]
    words = ["env"]
    if not group.on_disk and _has_ram_disk():  # syncs and file creation take a fifth of the CPU time
        words.append(f"TMPDIR={RAM_DISK}")
    words += [*pytest_command(group), *group.paths, "-m", group.markers, *group.options]
    words += [f"--ignore={path}" for path in group.ignored]
    if group.tier:
        words.append(f"--tier={group.tier}")
    if group.shard:
        words.append(f"--shard={group.shard}")
    words += ["-p", "make.runner.plugin", f"--events={events}", "--durations=10"]
    # Keeping every temporary directory would take 4 GB, and pytest lists them all to name the next one.
    words += ["-o", "tmp_path_retention_policy=failed"]
    if group.markers != "slow":  # only a slow test needs this plugin, which takes long to load
        words += ["-p", "no:schemathesis"]
    if group.processes > 1:
        words += [f"--numprocesses={group.processes}", "--dist=loadfile"]
    return words


def _has_ram_disk() -> bool:
    return (
        os.access(RAM_DISK, os.W_OK)
        and shutil.disk_usage(RAM_DISK).free > RAM_DISK_BYTES_MIN
        and not os.statvfs(RAM_DISK).f_flag & getattr(os, "ST_NOEXEC", 0)
    )


def _cpu_seconds_of_children() -> float:
    """Return the CPU time of the processes that have been waited for, with their own children's."""
    times = os.times()
    return times.children_user + times.children_system
