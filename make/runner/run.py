"""Run groups concurrently, until they have ended or the run is stopped."""

from __future__ import annotations

import signal
import time
from pathlib import Path

from make.runner.groups import Group
from make.runner.process import GroupProcess
from make.runner.report import Report

POLL_SECONDS = 0.25
PAUSE_SECONDS_MIN = 5  # a poll that is this late shows a pause, such as a laptop's sleep
CLEANUP_SECONDS_MAX = 20


class Run:
    """One run of a make target's groups."""

    def __init__(self, target: str, groups: list[Group]) -> None:
        self._waiting = list(groups)
        self._processes: list[GroupProcess] = []
        self._signals: list[int] = []
        self._paused_seconds = 0.0
        self._logs = Path("build", "logs", target)
        self._report = Report(target, groups)

    def execute(self, concurrency: int, *, stop_early: bool) -> int:
        """Run the groups, print the summary, and return the exit status."""
        self._catch_signals()
        self._logs.mkdir(parents=True, exist_ok=True)
        self._report.print(f"Each group's log is in {self._logs}.")
        try:
            while (self._waiting or self._running()) and not self._signals:
                while self._waiting and len(self._running()) < concurrency:
                    self._processes.append(GroupProcess(self._waiting.pop(0), self._logs))
                self._poll()
                if stop_early and any(process.state == "failed" for process in self._processes):
                    break
        finally:
            self._stop()
        self._report.summary(self._processes, self._paused_seconds)
        if self._signals:
            return 128 + self._signals[0]
        return 0 if all(process.state == "passed" for process in self._processes) else 1

    def _catch_signals(self) -> None:
        numbers = [signal.SIGINT, signal.SIGTERM]
        if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # `nohup` ignores it
            numbers.append(signal.SIGHUP)
        for number in numbers:
            signal.signal(number, lambda received, _: self._signals.append(received))

    def _running(self) -> list[GroupProcess]:
        return [process for process in self._processes if process.status is None]

    def _sleep(self) -> None:
        start = time.time()  # the monotonic clock stops with the machine
        time.sleep(POLL_SECONDS)
        seconds = time.time() - start
        if seconds >= PAUSE_SECONDS_MIN:
            self._paused_seconds += seconds

    def _poll(self) -> None:
        self._sleep()
        for process in self._running():
            for test, text in process.poll():
                self._report.failure(process, test, text)
            if process.status is not None:
                process.kill()  # whatever it left behind
                self._report.ended(process)
        self._report.progress(self._processes)

    def _stop(self) -> None:
        """Interrupt the running groups. Kill them if they take too long, or at a second Ctrl-C."""
        for process in self._running():
            process.interrupt()
        deadline = time.monotonic() + CLEANUP_SECONDS_MAX
        while self._running():
            if self._signals.count(signal.SIGINT) > 1 or time.monotonic() > deadline:
                for process in self._running():
                    process.kill()
            self._poll()
