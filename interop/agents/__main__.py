"""Run the scenes with agent programs many times, and the tests of terminals on the releases of tmux that
people have.
"""

from __future__ import annotations

import json
import os
import shutil
import statistics
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree

import click

ROOT = Path(__file__).parents[2]
PINS = ROOT / "tests" / "system" / "agents" / "package.json"
SCENES = ("tests/system/agents", "interop/agents")
OF_TMUX = ("tests/wake/test_tmux.py", "tests/system/cases/test_wake_terminals.py")
FAILURES = ROOT / "build" / "agents"
NO_MICROMAMBA = (
    "micromamba is not installed, so only this machine's own tmux is tried (https://mamba.readthedocs.io)"
)


@dataclass(frozen=True)
class Outcome:
    """One test of one run."""

    name: str
    seconds: float
    failed: bool


def run(title: str, tests: tuple[str, ...], processes: int, path: str) -> list[Outcome]:
    """Run tests with the programs of this PATH; what came of each. The output of a run with a failure
    is kept.
    """
    with TemporaryDirectory() as folder:
        report = Path(folder, "report.xml")
        options = [f"--numprocesses={processes}", "--dist=loadfile", f"--junitxml={report}"]
        ran = subprocess.run(
            [sys.executable, "-m", "pytest", *tests, *options],
            cwd=ROOT,
            env={**os.environ, "PATH": path},
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        if not report.exists():
            raise click.ClickException(f"{title}: pytest did not run\n{ran.stdout}")
        cases = list(ElementTree.parse(report).iter("testcase"))
    outcomes = [
        Outcome(
            f"{one.get('classname', '').rpartition('.')[2]} {one.get('name')}",
            float(one.get("time", 0)),
            one.find("failure") is not None or one.find("error") is not None,
        )
        for one in cases
    ]
    failed = sum(outcome.failed for outcome in outcomes)
    said = f"{title}: {len(outcomes) - failed} passed, {failed} failed"
    if ran.returncode:
        FAILURES.mkdir(parents=True, exist_ok=True)
        log = FAILURES / f"{title.replace(' ', '-')}.txt"
        log.write_text(ran.stdout)
        said += f", see {log.relative_to(ROOT)}"
    click.echo(said)
    return outcomes


def table(outcomes: list[Outcome]) -> str:
    """A line for each test: how often it ran and failed, and how long it took."""
    runs = defaultdict(list)
    for outcome in outcomes:
        runs[outcome.name].append(outcome)
    width = max(map(len, runs))
    lines = [f"{'scene':{width}}  runs  failed  median s  longest s"]
    for name, many in sorted(runs.items()):
        seconds = [one.seconds for one in many]
        failed = sum(one.failed for one in many)
        times = f"{statistics.median(seconds):8.1f}  {max(seconds):9.1f}"
        lines.append(f"{name:{width}}  {len(many):4}  {failed:6}  {times}")
    return "\n".join(lines)


def tmux(release: str) -> str:
    """A PATH on which that release comes first. It is installed from conda-forge if it is not there yet."""
    folder = ROOT / ".venv" / "tmux" / release
    if not (folder / "bin" / "tmux").exists():
        words = [
            "create",
            "--quiet",
            "--yes",
            "--prefix",
            str(folder),
            "--channel",
            "conda-forge",
            f"tmux={release}",
        ]
        subprocess.run(["micromamba", *words], check=True, stdout=subprocess.DEVNULL)
    return os.pathsep.join([str(folder / "bin"), os.environ["PATH"]])


@click.command()
@click.option("--times", default=50, show_default=True, help="How often each scene runs.")
@click.option("--processes", default=3, show_default=True, help="How many files of tests run at a time.")
@click.option(
    "--tmux",
    "releases",
    default=" ".join(json.loads(PINS.read_text())["tmux"]),
    show_default=True,
    help="The releases of tmux.",
)
@click.argument("tests", nargs=-1)
def main(times: int, processes: int, releases: str, tests: tuple[str, ...]) -> None:
    """Run TESTS, the scenes if none are named. Exits 1 if anything has failed. Ctrl-C ends it with the table
    so far.
    """
    outcomes, of_tmux = [], []
    if releases and shutil.which("micromamba") is None:
        click.echo(NO_MICROMAMBA)
        releases = ""
    try:
        for release in releases.split():
            of_tmux += run(f"tmux {release}", OF_TMUX, processes, tmux(release))
        for number in range(1, times + 1):
            outcomes += run(f"round {number} of {times}", tests or SCENES, processes, os.environ["PATH"])
    except KeyboardInterrupt:
        click.echo("ended early")
    if outcomes:
        click.echo(table(outcomes))
    sys.exit(any(outcome.failed for outcome in outcomes + of_tmux))


if __name__ == "__main__":
    main()
