"""What the runner prints: progress, failures and the summary."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import time

from make.runner.groups import Check, Group
from make.runner.job import Job, pytest_command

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

    def progress(self, jobs: list[Job]) -> None:
        """Show the groups that are running."""
        now = time.monotonic()
        running = [job for job in jobs if job.status is None]
        total = f"[{_duration(now - self._start)}] {len(jobs) - len(running)}/{len(self._groups)} groups done"
        if self._is_terminal:
            width, height = shutil.get_terminal_size()
            lines = [*(_row("running", job) for job in running), total][1 - height :]
            self.print("\n".join(line[: width - 1] for line in lines))
            self._progress_lines = len(lines)
        elif running and now - self._last_progress >= PROGRESS_INTERVAL_SECONDS:
            self._last_progress = now
            names = [f"{job.group.name} {_fraction(job)}".rstrip() for job in running]
            self.print(f"{total}; running {', '.join(names)}")

    def failure(self, job: Job, title: str, text: str) -> None:
        """Print a failure in full."""
        self.print(f"\n===== {job.group.name}: {title} =====\n{text}\n")

    def ended(self, job: Job) -> None:
        """Print a group's result, and the end of its log if no test explains its failure."""
        if job.problem:
            lines = job.log.read_text(errors="replace").splitlines()
            self.failure(job, job.problem, "\n".join(lines[-LOG_LINES_MAX:]))
        self.print(_row(job.state, job))

    def summary(self, jobs: list[Job], paused_seconds: float) -> None:
        """Print what failed, the commands that rerun it, and the total."""
        failed = [job for job in jobs if job.state == "failed"]
        unfinished = [job.group for job in jobs if job.interrupted] + self._groups[len(jobs) :]
        for job in failed:
            self.print(f"\n{job.group.name} (log: {job.log})")
            for test in job.tests("failed", "running") if job.problem else job.tests("failed"):
                self.print(f"FAILED {test}")
                if cause := job.causes.get(test):
                    self.print(f"  {cause[:CAUSE_CHARS_MAX]}")
            if job.problem:
                self.print(f"FAILED {job.group.name} - {job.problem}")
        if failed and paused_seconds:
            self.print(f"\nThe run was paused for {_duration(paused_seconds)}, so leases may have expired.")
        if failed:
            self.print("\nTo rerun what failed:")
            self.print("\n".join(f"  {self._rerun(job)}" for job in failed))
        if unfinished:
            self.print(f"\nTo run the groups that did not finish:\n  {self._make(unfinished)}")
        verdict = "Failed" if failed else "Stopped" if unfinished else "Passed"
        self.print(f"\n{verdict}: {self._total(jobs)}")

    def _total(self, jobs: list[Job]) -> str:
        counts = [
            f"{count} {outcome}"
            for outcome in ("failed", "passed", "skipped")
            if (count := sum(len(job.tests(outcome)) for job in jobs))
        ]
        groups = f"{sum(job.state == 'passed' for job in jobs)} of {len(self._groups)} groups succeeded"
        wall = _duration(time.monotonic() - self._start)
        cpu = _duration(sum(job.cpu_seconds for job in jobs))
        return f"{groups}; {', '.join(counts) or 'no tests'} in {wall} ({cpu} CPU)"

    def _rerun(self, job: Job) -> str:
        if isinstance(job.group, Check):
            return job.group.command
        if job.problem or len(job.tests("failed")) > RERUN_TESTS_MAX:
            return self._make([job.group])
        return shlex.join([*pytest_command(job.group), *job.tests("failed")])

    def _make(self, groups: list[Group]) -> str:
        return f"make {self._target} ONLY={','.join(group.name for group in groups)}"


def _row(state: str, job: Job) -> str:
    row = f"{state:8}{job.group.name:22}{_fraction(job):>10}{_duration(job.seconds):>9}"
    if job.status is not None:
        row += f"{_duration(job.cpu_seconds):>9} CPU"
    if failures := job.tests("failed"):
        row += f"  {len(failures)} failed"
    return row


def _fraction(job: Job) -> str:
    return f"{job.finished}/{job.collected}" if job.collected else ""


def _duration(seconds: float) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes}m{rest:02}s"
