"""What the runner prints: progress, failures and the summary."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import time

from make.runner.groups import Check, Group
from make.runner.process import GroupProcess, pytest_command

PROGRESS_INTERVAL_SECONDS = 60  # without a terminal
LOG_LINES_MAX = 200
CAUSE_CHARS_MAX = 200
RERUN_TESTS_MAX = 20  # with more failures, the command reruns the whole group


class Report:
    """Prints to standard output. On a terminal, the progress stays below the other lines."""

    def __init__(self, target: str, groups: list[Group]) -> None:
        self._target = target
        self._groups = groups
        self._start = time.monotonic()
        self._last_progress = self._start
        self._is_terminal = sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
        self._progress_lines = 0

    def print(self, text: str) -> None:
        """Print text in place of the progress."""
        erase = f"\x1b[{self._progress_lines}F\x1b[J" if self._progress_lines else ""
        self._progress_lines = 0
        # A test's output can contain anything, including lone surrogates.
        encoded = text.encode(sys.stdout.encoding, "backslashreplace")
        print(erase + encoded.decode(sys.stdout.encoding), flush=True)

    def progress(self, processes: list[GroupProcess]) -> None:
        """Show the groups that are running."""
        now = time.monotonic()
        running = [process for process in processes if process.status is None]
        done = len(processes) - len(running)
        total = f"[{_duration(now - self._start)}] {done}/{len(self._groups)} groups done"
        if self._is_terminal:
            width, height = shutil.get_terminal_size()
            lines = [*(_row("running", process) for process in running), total][1 - height :]
            self.print("\n".join(line[: width - 1] for line in lines))
            self._progress_lines = len(lines)
        elif running and now - self._last_progress >= PROGRESS_INTERVAL_SECONDS:
            self._last_progress = now
            names = [f"{process.group.name} {_fraction(process)}".rstrip() for process in running]
            self.print(f"{total}; running {', '.join(names)}")

    def failure(self, process: GroupProcess, title: str, text: str) -> None:
        """Print a failure in full."""
        self.print(f"\n===== {process.group.name}: {title} =====\n{text}\n")

    def ended(self, process: GroupProcess) -> None:
        """Print a group's result, and the end of its log if no test explains its failure."""
        if process.problem:
            lines = process.log.read_text(errors="replace").splitlines()
            self.failure(process, process.problem, "\n".join(lines[-LOG_LINES_MAX:]))
        self.print(_row(process.state, process))

    def summary(self, processes: list[GroupProcess], paused_seconds: float) -> None:
        """Print what failed, the commands that rerun it, and the total."""
        failed = [process for process in processes if process.state == "failed"]
        unfinished = [process.group for process in processes if process.interrupted] + self._groups[
            len(processes) :
        ]
        for process in failed:
            self.print(f"\n{process.group.name} (log: {process.log})")
            for test in process.tests("failed", "running") if process.problem else process.tests("failed"):
                self.print(f"FAILED {test}")
                if cause := process.causes.get(test):
                    self.print(f"  {cause[:CAUSE_CHARS_MAX]}")
            if process.problem:
                self.print(f"FAILED {process.group.name} - {process.problem}")
        if failed and paused_seconds:
            self.print(f"\nThe run was paused for {_duration(paused_seconds)}, so leases may have expired.")
        if failed:
            self.print("\nTo rerun what failed:")
            self.print("\n".join(f"  {self._rerun(process)}" for process in failed))
        if unfinished:
            self.print(f"\nTo run the groups that did not finish:\n  {self._make(unfinished)}")
        verdict = "Failed" if failed else "Stopped" if unfinished else "Passed"
        self.print(f"\n{verdict}: {self._total(processes)}")

    def _total(self, processes: list[GroupProcess]) -> str:
        counts = [
            f"{count} {outcome}"
            for outcome in ("failed", "passed", "skipped")
            if (count := sum(len(process.tests(outcome)) for process in processes))
        ]
        passed = sum(process.state == "passed" for process in processes)
        groups = f"{passed} of {len(self._groups)} groups succeeded"
        wall = _duration(time.monotonic() - self._start)
        cpu = _duration(sum(process.cpu_seconds for process in processes))
        return f"{groups}; {', '.join(counts) or 'no tests'} in {wall} ({cpu} CPU)"

    def _rerun(self, process: GroupProcess) -> str:
        if isinstance(process.group, Check):
            return process.group.command
        if process.problem or len(process.tests("failed")) > RERUN_TESTS_MAX:
            return self._make([process.group])
        return shlex.join([*pytest_command(process.group), *process.tests("failed")])

    def _make(self, groups: list[Group]) -> str:
        return f"make {self._target} ONLY={','.join(group.name for group in groups)}"


def _row(state: str, process: GroupProcess) -> str:
    row = f"{state:8}{process.group.name:22}{_fraction(process):>10}{_duration(process.seconds):>9}"
    if process.status is not None:
        row += f"{_duration(process.cpu_seconds):>9} CPU"
    if failures := process.tests("failed"):
        row += f"  {len(failures)} failed"
    return row


def _fraction(process: GroupProcess) -> str:
    return f"{process.finished}/{process.collected}" if process.collected else ""


def _duration(seconds: float) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes}m{rest:02}s"
