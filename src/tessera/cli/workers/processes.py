"""`tessera work --processes`: run copies of the command, and replace those that crash or get stuck.

Each copy runs this module as its main program.
"""

from __future__ import annotations

import faulthandler
import os
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from prometheus_client import REGISTRY, CollectorRegistry, Counter, Metric, parser, write_to_textfile

from tessera.cli.main import main
from tessera.core import settings
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.system import temporary_directories
from tessera.core.system.child_process import FINISH, SupervisedProcess
from tessera.worker import metrics, monitoring, program, reports, worker

BACKOFF_SECONDS_MAX: Final = 8.0  # short, because healthy tasks wait while one task keeps crashing workers
POLL_SECONDS: Final = 0.1
SILENT_SECONDS_MAX: Final = 30  # a process whose metrics are older than this counts as stuck
# A deliberate exit has its own codes, because a task or a C library can end the process with 0 or 1 too.
ENDED: Final = 110
FAILED: Final = {
    111: 1,
    112: 2,
}  # from a process's exit code, which is ENDED plus the command's, to the latter
FROZEN_SECONDS_MAX: Final = 120  # for which C code may keep every other thread from running


class WorkerProcesses:
    """Runs worker processes, each of which keeps its metrics in a file for the supervisor to serve."""

    def __init__(self, count: int, grace: float | None, stdin: bytes, runtime: Runtime) -> None:
        """Prepare `count` processes, which are killed if they outlast the `grace` period by too much."""
        self._runtime = runtime
        self._kill_at_us = 0.0
        self._has_loaded = False  # a process writes no metrics until it has loaded the app
        self._stop_seconds = (worker.APP_GRACE_SECONDS if grace is None else grace) + worker.KILL_SECONDS
        self._directory = temporary_directories.TemporaryDirectory(program.SCRATCH_PREFIX)
        self._processes = {
            file: SupervisedProcess(
                f"worker process {file.name}",
                (sys.executable, "-P", "-m", __name__, str(file), *sys.argv[1:]),
                os.environ,
                self._runtime,
                stdin,
                backoff_seconds_max=BACKOFF_SECONDS_MAX,
            )
            for file in (self._directory.path / str(number + 1) for number in range(count))
        }

    def run(self, *, drain: bool) -> int:
        """Run the processes until all have ended, and return the command's exit code."""
        registry = CollectorRegistry()
        signals = list[int]()
        registry.register(self)
        exits = Counter("tessera_worker_exits", "Worker processes that have exited.", registry=registry)
        port = settings.for_worker(os.environ).metrics_port
        if port is not None:
            metrics.serve(port, registry, self._problem)
        for number in (signal.SIGTERM, signal.SIGINT, FINISH, *worker.hang_up()):
            signal.signal(number, lambda number, _: signals.append(number))
        final_codes = (*FAILED, ENDED) if drain else FAILED
        with self._directory:
            while not all(process.has_ended for process in self._processes.values()):
                while signals:
                    self._forward(signals.pop(0))
                for file, process in self._processes.items():
                    process.start_if_due()
                    self._has_loaded = self._has_loaded or file.exists()
                    if process.has_exited(reports.log.warning, final_codes):
                        exits.inc()
                        file.unlink(missing_ok=True)
                    if process.code in FAILED and not self._kill_at_us:
                        self._forward(signal.SIGTERM)
                    if 0 < self._kill_at_us < self._runtime.elapsed_us():
                        process.finish(signal.SIGKILL)
                self._runtime.sleep(POLL_SECONDS)
        return max(FAILED.get(process.code or 0, 0) for process in self._processes.values())

    def collect(self) -> list[Metric]:
        """Return the metrics of all processes, with the label `process`."""
        merged: dict[str, Metric] = {}
        for file in self._processes:
            with suppress(FileNotFoundError):  # the process is starting
                is_silent = self._runtime.now_us() / SECOND_US - file.stat().st_mtime > SILENT_SECONDS_MAX
                for parsed in parser.text_string_to_metric_families(file.read_text()):
                    family = merged.setdefault(
                        parsed.name, Metric(parsed.name, parsed.documentation, parsed.type)
                    )
                    for sample in parsed.samples:
                        value = 1 if is_silent and parsed.name == metrics.STUCK else sample.value
                        family.add_sample(sample.name, sample.labels | {"process": file.name}, value)
        return list(merged.values())

    def _problem(self) -> str | None:
        if not (self._has_loaded or self.collect()):
            return "no worker process has started yet"
        samples = (
            sample for family in self.collect() if family.name == metrics.STUCK for sample in family.samples
        )
        return next(
            (f"worker process {sample.labels['process']} is stuck" for sample in samples if sample.value),
            None,
        )

    def _forward(self, number: int) -> None:
        """Pass a signal on. The first request to stop starts the grace period, and a second one ends it."""
        if number == signal.SIGHUP and self._kill_at_us:  # closing a terminal may send two
            return
        if number != FINISH:
            number = signal.SIGINT if self._kill_at_us else signal.SIGTERM  # they ignore a second SIGTERM
            self._kill_at_us = self._kill_at_us or self._runtime.elapsed_us() + self._stop_seconds * SECOND_US
        for process in self._processes.values():
            process.finish(number)


def _write_metrics_forever(file: str, has_metrics: bool, runtime: Runtime) -> None:
    """Update the metrics every second. If this thread cannot run for a long time, the process exits."""
    while True:
        faulthandler.dump_traceback_later(FROZEN_SECONDS_MAX, exit=True, file=2)  # works without the GIL
        if has_metrics and monitoring.started.wait(1):
            with suppress(Exception):  # such as a full disk, or an error in the application's collector
                write_to_textfile(file, REGISTRY)
        runtime.sleep(1)


def _run_worker_process(file: str, *arguments: str) -> None:
    """Run `tessera` with these arguments, and keep its metrics in `file`."""
    faulthandler.enable()
    has_metrics = settings.for_worker(os.environ).metrics_port is not None
    if has_metrics:
        del os.environ["TESSERA_METRICS_PORT"]  # the supervisor listens there
        metrics.collect()
    threading.Thread(
        target=_write_metrics_forever, args=(file, has_metrics, real_runtime()), daemon=True
    ).start()
    try:
        # `obj` is this process's number, by which `tessera work` knows that it is supervised.
        main(arguments, prog_name="tessera", obj=Path(file).name)
    except SystemExit as ending:
        sys.exit(ENDED + ending.code if isinstance(ending.code, int) else ending.code)


if __name__ == "__main__":
    _run_worker_process(*sys.argv[1:])
