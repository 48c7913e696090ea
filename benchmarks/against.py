"""Compare the instructions and bytes written per operation with those of an earlier commit.

    python -m benchmarks.against COMMIT

Requires valgrind. Neither count depends on machine load, so a change of 1% is visible. Kernel instructions
are not counted.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks import counted_scenes

ROOT = Path(__file__).parent.parent


def source_of(commit: str, directory: Path) -> Path:
    """Extract a commit's `src` directory and return its path."""
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        sys.exit(f"could not read commit {commit} with git archive")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory / "src"


def counts(source: Path) -> dict[str, tuple[float, float]]:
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
            ],
            env={**os.environ, "PYTHONPATH": str(source), "PYTHONHASHSEED": "0", "PYTHONSAFEPATH": "1"},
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


def main(commit: str) -> None:
    """Print this checkout's counts and their ratios to those of `commit`."""
    if shutil.which("valgrind") is None:
        sys.exit("valgrind is not installed: apt install valgrind")
    print("counting instructions; this takes a few minutes", file=sys.stderr)
    with tempfile.TemporaryDirectory(prefix="tessera-against-") as directory, ThreadPoolExecutor() as pool:
        before, now = pool.map(counts, [source_of(commit, Path(directory)), ROOT / "src"])
    print(f"{'':36}{'instructions':>14}{f'vs {commit}':>14}{'bytes written':>16}{f'vs {commit}':>14}")
    for name, (instructions, written) in now.items():
        instruction_ratio = instructions / before[name][0]
        # Read-only scenarios write less than one page, so their ratio is meaningless.
        bytes_ratio = f"{written / before[name][1]:.2f}" if before[name][1] > 4_096 else ""
        print(f"{name:36}{instructions:14,.0f}{instruction_ratio:14.2f}{written:16,.0f}{bytes_ratio:>14}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m benchmarks.against COMMIT")
    main(sys.argv[1])
