"""Analyze this machine's Python standard library with a swarm of processes, then verify the run.

The parent process creates a store, serves it, enqueues the tasks and monitors progress. Workers connect over
HTTP with one API key. The parent uses a second key to approve a parked task. It also kills a worker that
holds a lease, and finally checks Tessera's guarantees against the store.
"""

from __future__ import annotations

import argparse
import shlex
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.text import Text

import tessera
from examples.serving import serving
from examples.stdlib_swarm.directory import DirectoryUnavailable, demo_directory
from examples.stdlib_swarm.package import files_of
from examples.stdlib_swarm.plan import PACKAGES, PACKAGES_MAX, REPORT, Plan, plan_for, set_up
from examples.stdlib_swarm.reviewer import Reviewer
from examples.stdlib_swarm.summary import Run, checks, evidence, figures
from examples.stdlib_swarm.swarm import KilledWorker, Swarm, WorkerDied
from examples.stdlib_swarm.views import open_view
from examples.stdlib_swarm.watch import Stalled, Watcher
from tessera.errors import TesseraError
from tessera.library import Tessera

POLL_SECONDS: Final = 0.15
KILL_AT: Final = 0.1  # fraction of tasks that are done before a worker is killed
PACE_MIN: Final = 0.1  # any faster, and leases are too short to kill a worker during one


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the demo and return the exit code."""
    options = _arguments(arguments)
    console = Console(highlight=False)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # treat as Ctrl-C, so that cleanup runs
    try:
        with demo_directory(options.out) as directory, tessera.open(str(directory / "store.db")) as owner:
            run = _run(owner, options, directory, console)
            _write_report(owner, directory)
            return _summary(owner, options.plan, run, directory, console)
    except (DirectoryUnavailable, WorkerDied, Stalled, TesseraError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("interrupted: all workers were stopped", file=sys.stderr)
        return 130


def _run(owner: Tessera, options: argparse.Namespace, directory: Path, console: Console) -> Run:
    """Run the swarm until the report is done. All child processes are stopped on exit, even after an
    error.
    """
    plan: Plan = options.plan
    keys = set_up(owner, plan)
    killed: KilledWorker | None = None
    start = time.monotonic()
    with (
        serving(directory / "store.db", directory / "service.log") as url,
        tessera.open(url, key=keys.reviewer) as reviewers,
        Swarm(url, keys.worker, options.pace, directory / "workers.log") as swarm,
    ):
        (directory / "url").write_text(url)
        reviewer = Reviewer(reviewers)
        for _ in range(options.workers):
            swarm.start_worker()
        watcher = Watcher(owner, swarm, plan.tasks)
        with open_view(console) as view:
            while (snapshot := watcher.poll()).unfinished:
                view.show(snapshot)
                swarm.check()
                reviewer.poll()
                if killed is None and snapshot.done >= KILL_AT * plan.tasks:
                    killed = swarm.kill_worker(owner)
                    if killed is not None:
                        watcher.note(f"killed {killed.worker} during {killed.what}; started a replacement")
                time.sleep(POLL_SECONDS)
            view.show(snapshot)
    return Run(plan.tasks, killed, keys.reviewer_id, time.monotonic() - start)


def _write_report(owner: Tessera, directory: Path) -> None:
    """Write the files that the report task submitted."""
    for result in owner.results(REPORT):
        if result.ok:
            for name, file in result.output["files"].items():
                (directory / name).write_text(file["text"], encoding="utf-8")


def _summary(owner: Tessera, plan: Plan, run: Run, directory: Path, console: Console) -> int:
    """Print the run's statistics and check results, and return the exit code."""
    seen = evidence(owner)
    console.print()
    for name, figure in figures(seen, run).items():
        console.print(Text(f"  {name:9}", "bold"), Text(figure), soft_wrap=True)
    console.print()
    for check in checks(seen, run, directory):
        if not check.holds:
            console.print(Text("  FAILED ", "bold red"), Text(check.claim), soft_wrap=True)
            return 1
        console.print(Text("  ok ", "green"), Text(check.claim), soft_wrap=True)
    store = shlex.quote(str(directory / "store.db"))
    command = _command()
    console.print(
        f"""
Report: {directory / "report.html"} (also as report.md)

Explore the store:
  {command} tasks list --kind package --store {store}
  {command} tasks show study-{plan.approval_package} --store {store}
  {command} counts --recount --store {store}
  {command} events --store {store}""",
        markup=False,
        soft_wrap=True,
    )
    return 0


def _command() -> str:
    """Return the shell-quoted path of the `tessera` executable, which may not be on PATH."""
    path = Path(sys.executable).with_name("tessera")
    return shlex.quote(str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path))


def _arguments(arguments: Sequence[str] | None) -> argparse.Namespace:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(
        prog="python -m examples.stdlib_swarm", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--workers", type=int, default=4, metavar="N", help="processes, 1 to 32 (default: 4)")
    parser.add_argument("--out", type=Path, default=Path("demo"), help="output directory (default: demo)")
    parser.add_argument(
        "--packages", metavar="A,B,…", help=f"packages to analyze (default: a selection of {len(PACKAGES)})"
    )
    parser.add_argument(
        "--pace",
        type=float,
        default=0.7,
        metavar="SECONDS",
        help="simulated work time per 1,000 lines, so that progress is visible (default: 0.7)",
    )
    options = parser.parse_args(arguments)
    if not 1 <= options.workers <= 32:
        parser.error("--workers must be from 1 to 32")
    if not PACE_MIN <= options.pace <= 60:
        parser.error(f"--pace must be from {PACE_MIN} to 60")
    try:
        options.plan = plan_for(
            options.packages.split(",") if options.packages else filter(files_of, PACKAGES)
        )
    except LookupError as error:
        parser.error(str(error))
    if len(options.plan.packages) > PACKAGES_MAX:
        parser.error(f"--packages accepts at most {PACKAGES_MAX} packages")
    return options


if __name__ == "__main__":
    sys.exit(main())
