"""Measure the time and memory needed to store and read a 16 MiB blob, compared with a plain file.

The baselines write and sync a file, or read it, and compute its SHA-256. Measurements are interleaved so that
machine noise affects all of them equally. Both medians and means are compared, because one put in three also
checkpoints the WAL.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import mean, median

import tessera

MIB = 1 << 20
SIZE = 16 * MIB
ROUNDS = 15
MEMORY = {
    "put, from bytes": ("data = os.urandom(size)", "store.put_blob(data)"),
    "put, from a file": ("file = Limited(size)", "store.put_blob(file)"),
    "get, as bytes": ("name = stored()", "store.get_blob(name)"),
    "get, streamed": ("name = stored()", "store.blob_content(name)"),
    "get, a range of 64 KiB": ("name = stored()", "store.get_blob(name, -65536)"),
}
PROGRAM = """
import os, subprocess, sys, tessera

def status(field):
    with open("/proc/self/status") as lines:
        return next(int(line.split()[1]) for line in lines if line.startswith(field))

class Limited:
    def __init__(self, left):
        self.file, self.left = open("/dev/urandom", "rb"), left
    def read(self, size):
        piece = self.file.read(min(size, self.left))
        self.left -= len(piece)
        return piece

def stored():
    put = "import os, sys, tessera; print(tessera.open(sys.argv[1]).put_blob(os.urandom(int(sys.argv[2]))))"
    command = [sys.executable, "-c", put, sys.argv[1], str(size)]
    return subprocess.check_output(command, text=True).strip()

size = {size}
store = tessera.open(sys.argv[1])
store.get_blob(store.put_blob(b"warm"))
{before}
with open("/proc/self/clear_refs", "w") as clear:
    clear.write("5")
start = status("VmRSS")
result = {operation}
print((status("VmHWM") - start) / 1024)
"""


def timed(operation: Callable[[], object]) -> float:
    """Return the duration of one call in seconds."""
    start = time.perf_counter()
    operation()
    return time.perf_counter() - start


def plain_write(path: Path, data: bytes) -> None:
    """Write, sync and hash a file."""
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    hashlib.sha256(data).hexdigest()


def plain_read(path: Path) -> None:
    """Read a file and hash it."""
    hashlib.sha256(path.read_bytes()).hexdigest()


def speed(directory: Path) -> None:
    """Print median times and their ratios to the baselines."""
    took: dict[str, list[float]] = {}
    with tessera.open(str(directory / "store.db")) as store:
        for number in range(ROUNDS):
            data = os.urandom(SIZE)
            plain = directory / f"plain-{number}"
            name = hashlib.sha256(data).hexdigest()
            operations = {
                "plain write": lambda plain=plain, data=data: plain_write(plain, data),
                "put": lambda data=data: store.put_blob(data),
                "put again": lambda data=data: store.put_blob(data),
                "plain read": lambda plain=plain: plain_read(plain),
                "get": lambda name=name: store.get_blob(name),
                "get 64 KiB": lambda name=name: store.get_blob(name, 5 * MIB, 5 * MIB + 65_536),
            }
            for label, operation in operations.items():
                took.setdefault(label, []).append(timed(operation))
            plain.unlink()
    for label, times in took.items():
        baseline = "plain write" if "put" in label or "write" in label else "plain read"
        median_time = median(times)
        baseline_time = median(took[baseline])
        print(
            f"  {label:12} {median_time * 1e3:7.1f} ms   {median_time / baseline_time:5.2f} x {baseline}"
            f"   (mean {mean(times) / mean(took[baseline]):5.2f} x)"
        )


def memory(directory: Path) -> None:
    """Print the peak memory growth of a new process during one 16 MiB put or get. Linux only."""
    for label, (before, operation) in MEMORY.items():
        program = PROGRAM.format(size=SIZE, before=before, operation=operation)
        store = str(directory / f"{label}.db")
        process = subprocess.run(
            [sys.executable, "-c", program, store], stdout=subprocess.PIPE, text=True, check=True
        )
        print(f"  {label:24} {float(process.stdout):5.1f} MiB")


def main() -> None:
    """Run the speed and memory benchmarks."""
    with tempfile.TemporaryDirectory(prefix="tessera-blobs-") as directory:
        print(f"{SIZE // MIB} MiB, {ROUNDS} rounds")
        speed(Path(directory))
        print("peak memory growth")
        memory(Path(directory))


if __name__ == "__main__":
    main()
