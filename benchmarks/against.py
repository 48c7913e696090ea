"""Compare the cost of operations, steps and tasks with that at an earlier commit.

    python -m benchmarks.against COMMIT [--only operations|submits|worker]
    python -m benchmarks.against COMMIT --rates [--scenes HTTP]

The first form counts instructions and bytes written, and requires valgrind. An operation's counts do not
depend on machine load, so a change of 1% is visible. A worker's vary by a few percent with the size of its
batches. Kernel instructions are not counted.

The second form times steps and tasks in alternating rounds, and needs an idle machine for about two minutes.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from benchmarks import counted_scenes, worker_scenes

ROOT = Path(__file__).parent.parent


def source_of(commit: str, directory: Path) -> Path:
    """Extract a commit's `src` directory and return its path."""
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        sys.exit(f"could not read commit {commit} with git archive")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory / "src"


def _environment(source: Path) -> dict[str, str]:
    """Return the environment in which this checkout's scenarios import Tessera from `source`."""
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    return {**inherited, "PYTHONPATH": f"{source}:{ROOT}", "PYTHONHASHSEED": "0", "PYTHONSAFEPATH": "1"}


def counts(source: Path, groups: list[str]) -> dict[str, tuple[float, float]]:
    """Return the instructions and bytes written per call for each scenario."""
    with tempfile.TemporaryDirectory(prefix="tessera-against-") as directory:
        valgrind = ["valgrind", "--quiet", "--tool=callgrind", f"--dump-before={counted_scenes.MARK}"]
        printed = subprocess.check_output(
            [
                *valgrind,
                f"--callgrind-out-file={directory}/part",
                sys.executable,
                counted_scenes.__file__,
                directory,
                *groups,
            ],
            env=_environment(source),
        )
        found = {}
        for number, line in enumerate(printed.splitlines(), 1):
            name, calls, written = json.loads(line)
            part = Path(
                directory, f"part.{2 * number}"
            ).read_text()  # odd-numbered parts are between scenarios
            (instructions,) = re.findall(r"^totals: (\d+)", part, re.MULTILINE)
            found[name] = int(instructions) / calls, written / calls
        return found


def compare_counts(commit: str, sources: list[Path], groups: list[str]) -> None:
    """Print this checkout's counts and their ratios to those of `commit`."""
    if shutil.which("valgrind") is None:
        sys.exit("valgrind is not installed: apt install valgrind")
    print("counting instructions; this takes a few minutes", file=sys.stderr)
    with ThreadPoolExecutor() as pool:
        before, now = pool.map(lambda source: counts(source, groups), sources)
    print(f"{'':36}{'instructions':>14}{f'vs {commit}':>14}{'bytes written':>16}{f'vs {commit}':>14}")
    for name, (instructions, written) in now.items():
        instruction_ratio = instructions / before[name][0]
        # Read-only scenarios write less than one page, so their ratio is meaningless.
        bytes_ratio = f"{written / before[name][1]:.2f}" if before[name][1] > 4_096 else ""
        print(f"{name:36}{instructions:14,.0f}{instruction_ratio:14.2f}{written:16,.0f}{bytes_ratio:>14}")


@contextmanager
def _timer(source: Path, directory: str) -> Iterator[Callable[[str], list[float]]]:
    """Yield a function that times a scene in a process that imports Tessera from `source`."""
    command = [sys.executable, worker_scenes.__file__, directory]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=_environment(source)) as process:

        def measure(name: str) -> list[float]:
            print(name, file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        yield measure


def compare_rates(commit: str, sources: list[Path], rounds: int, directory: str, scenes: str) -> None:
    """Print the medians of this checkout's rates and CPU times, and of each round's ratios to `commit`."""
    print(f"{'':36}{'per second':>14}{f'vs {commit}':>14}{'CPU (µs)':>16}{f'vs {commit}':>14}")
    with _timer(sources[0], directory) as before, _timer(sources[1], directory) as now:
        for name in (name for name in worker_scenes.SCENES if scenes in name):
            rows = []
            for number in range(rounds):
                order = (now, before) if number % 2 else (before, now)
                found = {measure: measure(name) for measure in order}
                rate_before, cpu_before = found[before]
                rate, cpu = found[now]
                rows.append((rate, rate / rate_before, cpu * 1e6, cpu / cpu_before))
            rate, rate_ratio, cpu_us, cpu_ratio = map(median, zip(*rows, strict=True))
            print(f"{name:36}{rate:14,.0f}{rate_ratio:14.2f}{cpu_us:16,.0f}{cpu_ratio:14.2f}", flush=True)


def main() -> None:
    """Run the comparison that the command line selects."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.against",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("commit")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--only", choices=counted_scenes.GROUPS, help="count only these scenarios")
    mode.add_argument("--rates", action="store_true", help="time the worker instead of counting")
    parser.add_argument("--rounds", type=int, default=9, help="for --rates (default: %(default)s)")
    parser.add_argument("--scenes", default="", help="for --rates: only the scenes with this in their name")
    parser.add_argument("--directory", default="/var/tmp", help="on the disk to time (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    with tempfile.TemporaryDirectory(prefix="tessera-against-") as directory:
        sources = [source_of(arguments.commit, Path(directory)), ROOT / "src"]
        if arguments.rates:
            compare_rates(arguments.commit, sources, arguments.rounds, arguments.directory, arguments.scenes)
        else:
            groups = [arguments.only] if arguments.only else list(counted_scenes.GROUPS)
            compare_counts(arguments.commit, sources, groups)


if __name__ == "__main__":
    main()
