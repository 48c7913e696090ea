"""Run the agent scenarios repeatedly, and the terminal tests against several tmux releases."""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree

import click

from make.programs import conda

ROOT = Path(__file__).parents[2]
PINS = ROOT / "tests" / "system" / "agents" / "package.json"
SCENARIOS = ("tests/system/agents", "interop/agents")
TMUX_TESTS = ("tests/wake/test_tmux.py", "tests/system/cases/test_wake_terminals.py")
FAILURES = ROOT / "build" / "agents"


@dataclass(frozen=True)
class Outcome:
    """The result of one test in one run."""

    name: str
    seconds: float
    failed: bool


def run(title: str, tests: tuple[str, ...], processes: int, path: str) -> list[Outcome]:
    """Run pytest with the given PATH and return each test's outcome. The output is saved if the run fails."""
    with TemporaryDirectory() as directory:
        report = Path(directory, "report.xml")
        options = [f"--numprocesses={processes}", "--dist=loadfile", f"--junitxml={report}"]
        process = subprocess.run(
            [sys.executable, "-m", "pytest", "-p", "no:schemathesis", *tests, *options],
            cwd=ROOT,
            env={**os.environ, "PATH": path},
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        if not report.exists():
            raise click.ClickException(f"{title}: pytest did not run\n{process.stdout}")
        cases = list(ElementTree.parse(report).iter("testcase"))
    outcomes = [
        Outcome(
            f"{case.get('classname', '').rpartition('.')[2]} {case.get('name')}",
            float(case.get("time", 0)),
            case.find("failure") is not None or case.find("error") is not None,
        )
        for case in cases
    ]
    failed = sum(outcome.failed for outcome in outcomes)
    summary = f"{title}: {len(outcomes) - failed} passed, {failed} failed"
    if process.returncode:
        FAILURES.mkdir(parents=True, exist_ok=True)
        log = FAILURES / f"{title.replace(' ', '-')}.txt"
        log.write_text(process.stdout)
        summary += f", see {log.relative_to(ROOT)}"
    click.echo(summary)
    return outcomes


def table(outcomes: list[Outcome]) -> str:
    """Return a table of each test's runs, failures and durations."""
    runs = defaultdict(list)
    for outcome in outcomes:
        runs[outcome.name].append(outcome)
    width = max(map(len, runs))
    lines = [f"{'scene':{width}}  runs  failed  median s  longest s"]
    for name, results in sorted(runs.items()):
        seconds = [result.seconds for result in results]
        failed = sum(result.failed for result in results)
        times = f"{statistics.median(seconds):8.1f}  {max(seconds):9.1f}"
        lines.append(f"{name:{width}}  {len(results):4}  {failed:6}  {times}")
    return "\n".join(lines)


def tmux(release: str) -> str:
    """Return a PATH that starts with the given tmux release, installing it from conda-forge if needed."""
    directory = ROOT / ".venv" / f"tmux-{release}"
    if not (directory / "bin" / "tmux").exists():
        conda.install(f"tmux =={release}", directory)
    return os.pathsep.join([str(directory / "bin"), os.environ["PATH"]])


@click.command()
@click.option("--times", default=1, show_default=True, help="Number of times to run each scenario.")
@click.option("--processes", default=3, show_default=True, help="Number of test files to run in parallel.")
@click.option(
    "--tmux",
    "releases",
    default=" ".join(json.loads(PINS.read_text())["tmux"]),
    show_default=True,
    help="Space-separated tmux releases to test.",
)
@click.argument("tests", nargs=-1)
def main(times: int, processes: int, releases: str, tests: tuple[str, ...]) -> None:
    """Run TESTS, or all agent scenarios if none are given.

    Exits with code 1 if any test failed. Ctrl-C stops early and prints the results so far.
    """
    outcomes = []
    tmux_outcomes = []
    try:
        for release in releases.split():
            tmux_outcomes += run(f"tmux {release}", TMUX_TESTS, processes, tmux(release))
        for number in range(1, times + 1):
            outcomes += run(f"round {number} of {times}", tests or SCENARIOS, processes, os.environ["PATH"])
    except KeyboardInterrupt:
        click.echo("ended early")
    if outcomes:
        click.echo(table(outcomes))
    sys.exit(any(outcome.failed for outcome in outcomes + tmux_outcomes))


if __name__ == "__main__":
    main()
