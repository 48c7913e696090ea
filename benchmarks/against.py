"""What verbs cost in this checkout beside an earlier commit: instructions, and bytes written.

    python -m benchmarks.against COMMIT

Needs valgrind. Both counts are the same on a busy machine and on one at rest, so a change of a hundredth
shows. What the kernel does is not among the instructions.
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


def source_of(commit: str, folder: Path) -> Path:
    """The package as a commit has it."""
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        sys.exit(f"git knows no commit {commit}")
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    return folder / "src"


def counts(source: Path) -> dict[str, tuple[float, float]]:
    """Instructions and bytes written for one call of each scene."""
    with tempfile.TemporaryDirectory(prefix="tessera-against-") as folder:
        valgrind = ["valgrind", "--quiet", "--tool=callgrind", f"--dump-before={counted_scenes.MARK}"]
        printed = subprocess.check_output(
            [
                *valgrind,
                f"--callgrind-out-file={folder}/part",
                sys.executable,
                counted_scenes.__file__,
                folder,
            ],
            env={**os.environ, "PYTHONPATH": str(source), "PYTHONHASHSEED": "0", "PYTHONSAFEPATH": "1"},
        )
        found = {}
        for number, line in enumerate(printed.splitlines(), 1):
            name, calls, written = json.loads(line)
            part = Path(folder, f"part.{2 * number}").read_text()  # the odd ones lie between the scenes
            (instructions,) = re.findall(r"^totals: (\d+)", part, re.MULTILINE)
            found[name] = int(instructions) / calls, written / calls
        return found


def main(commit: str) -> None:
    """Count both, then print today's counts and their ratios to the commit's."""
    if shutil.which("valgrind") is None:
        sys.exit("this needs valgrind: apt install valgrind")
    print("counting, which takes some minutes", file=sys.stderr)
    with tempfile.TemporaryDirectory(prefix="tessera-against-") as folder, ThreadPoolExecutor() as pool:
        before, now = pool.map(counts, [source_of(commit, Path(folder)), ROOT / "src"])
    print(f"{'':36}{'instructions':>14}{f'by {commit}':>14}{'bytes written':>16}{f'by {commit}':>14}")
    for name, (instructions, written) in now.items():
        by_work = instructions / before[name][0]
        by_bytes = (
            f"{written / before[name][1]:.2f}" if before[name][1] > 4_096 else ""
        )  # reads write no page
        print(f"{name:36}{instructions:14,.0f}{by_work:14.2f}{written:16,.0f}{by_bytes:>14}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("name a commit: python -m benchmarks.against COMMIT")
    main(sys.argv[1])
