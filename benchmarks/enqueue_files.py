"""Measure the time and memory of `tessera enqueue --file` for files of increasing size.

python -m benchmarks.enqueue_files [LINES ...]

The command runs against a SQLite store, and against a service whose memory is measured too.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import psutil

import tessera
from tessera.testing import serving

TESSERA = str(Path(sys.executable).parent / "tessera")
SIZES = (10_000, 100_000)
RUNS = (
    ("tasks.jsonl", "a store"),
    ("tasks.csv", "a store"),
    ("tasks.txt", "a store"),
    ("tasks.jsonl", "a service"),
)
UNIT = 1 << 20 if sys.platform == "darwin" else 1 << 10  # `ru_maxrss` units per MiB


class Measured(NamedTuple):
    """One run's duration in seconds and peak memory in MiB."""

    seconds: float
    command: float
    service: float


def write(path: Path, lines: int) -> None:
    """Write a CSV, text or JSON Lines file with `lines` tasks, depending on the path's suffix."""
    with path.open("w") as file:
        if path.suffix == ".csv":
            file.write("queue,kind,thread,subject\n")
        for n in range(lines):
            brief = {"thread": n, "subject": f"The subject of thread {n}"}
            if path.suffix == ".csv":
                file.write(f"mail,read,{n},{brief['subject']}\n")
            elif path.suffix == ".txt":
                file.write(f"Summarise the thread {n}\n")
            else:
                file.write(json.dumps({"queue": "mail", "kind": "read", "brief": brief}) + "\n")


def run(directory: Path, name: str, lines: int, target: str) -> Measured:
    """Measure one run of the command on a new store."""
    write(directory / name, lines)
    store = directory / "store.db"
    with tessera.open(str(store)) as opened:
        opened.define_queue("mail")
        key = opened.issue_key(queues=["mail"], effect_classes=["read"]).key
    with ExitStack() as stack:
        service = stack.enter_context(serving(store)) if target == "a service" else None
        env = {**os.environ, "TESSERA_STORE": service.url if service else str(store)}
        if service:
            env["TESSERA_KEY"] = key
        start = time.perf_counter()
        process = subprocess.Popen(
            [TESSERA, "enqueue", "mail", "--file", str(directory / name)],
            env=env,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        _, status, usage = os.wait4(process.pid, 0)
        seconds = time.perf_counter() - start
        process.returncode = os.waitstatus_to_exitcode(status)
        assert process.returncode == 0
        peak = _peak_of(service.process.pid) if service else 0.0
    with tessera.open(str(store)) as opened:
        assert opened.counts().queues["mail"].ready == lines
    for file in directory.iterdir():
        file.unlink()
    return Measured(seconds, usage.ru_maxrss / UNIT, peak)


def _peak_of(process: int) -> float:
    """Return a process's peak memory in MiB, or its current memory if the peak is unavailable."""
    status = Path(f"/proc/{process}/status")
    if status.exists():
        peak = next(line for line in status.read_text().splitlines() if line.startswith("VmHWM"))
        return int(peak.split()[1]) / 1_024
    return float(psutil.Process(process).memory_info().rss) / (1 << 20)


def main() -> None:
    """Measure each format at each size, and print the ratios to the smallest size."""
    sizes = [int(size) for size in sys.argv[1:]] or SIZES
    with tempfile.TemporaryDirectory() as directory:
        for name, target in RUNS:
            first: tuple[int, Measured] | None = None
            for lines in sizes:
                found = run(Path(directory), name, lines, target)
                first = first or (lines, found)
                per_task = (found.seconds / lines) / (first[1].seconds / first[0])
                row = (
                    f"{name:11} into {target:9} {lines:9,} tasks {found.seconds:7.1f} s"
                    f" {lines / found.seconds:7,.0f} tasks/s ({per_task:4.2f} x per task)   command"
                    f" {found.command:4.0f} MiB ({found.command / first[1].command:4.2f} x)"
                )
                if found.service:
                    ratio = found.service / first[1].service
                    row += f"   service {found.service:4.0f} MiB ({ratio:4.2f} x)"
                sys.stdout.write(f"{row}\n")
                sys.stdout.flush()


if __name__ == "__main__":
    main()
