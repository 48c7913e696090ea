"""Profile a claim and a submit. Linux only.

    python -m benchmarks.profile

The first part runs on a RAM disk, with single pairs and with batches of 100. It reports the time in begin,
commit and each statement (including building rows). The remainder is Python.

The second part runs on the current directory's disk, with one caller and with eight threads. It compares
default scheduling, cores kept awake by idle-priority processes, and pinning to one core.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import wraps
from pathlib import Path
from typing import Any

import tessera
from benchmarks import plain, queue
from tessera.storage.sqlite.connection import Prepared
from tessera.storage.sqlite.writer import Writer

MEMORY_DISK = "/dev/shm"
PAIRS = 5_000
SIZE = 100
ROUNDS = 3
BUSY_SECONDS_MAX = 60


class Profile:
    """Exclusive time in seconds, accumulated by name."""

    def __init__(self) -> None:
        self.seconds: dict[str, float] = defaultdict(float)
        self._inner = [0.0]

    def timed(self, call: Callable[..., Any], name: Callable[[Any], str]) -> Callable[..., Any]:
        """Wrap a method so that its time is recorded under `name(instance)`."""

        @wraps(call)
        def run(instance: Any, *args: Any) -> Any:
            self._inner.append(0.0)
            start = time.perf_counter()
            try:
                return call(instance, *args)
            finally:
                took = time.perf_counter() - start
                self.seconds[name(instance)] += took - self._inner.pop()
                self._inner[-1] += took

        return run


@contextlib.contextmanager
def profiling() -> Iterator[Profile]:
    """Time every statement, begin and commit in this process while the block runs."""
    spent = Profile()
    before = []
    for owner, methods, name in (
        (Prepared, ("one", "all", "write", "save", "save_all"), lambda statement: statement.name),
        (Writer, ("begin",), lambda _: "(begin)"),
        (Writer, ("commit",), lambda _: "(commit, with counts and events)"),
    ):
        for method in methods:
            before.append((owner, method, getattr(owner, method)))
            setattr(owner, method, spent.timed(getattr(owner, method), name))
    try:
        yield spent
    finally:
        for owner, method, call in before:
            setattr(owner, method, call)


def single_pairs(store: tessera.Tessera) -> None:
    """Run `PAIRS` claim and submit pairs one at a time."""
    for _ in range(PAIRS):
        queue.pair(store)


def in_batches(store: tessera.Tessera) -> None:
    """Run `PAIRS` claim and submit pairs in batches of `SIZE`."""
    for _ in range(PAIRS // SIZE):
        queue.batch(store, SIZE)


def statements(title: str, run: Callable[[tessera.Tessera], None], directory: Path) -> None:
    """Print a breakdown of the time per pair."""
    path = directory / "store.db"
    queue.fill(path, 3 * PAIRS)
    with tessera.open(str(path)) as store:
        run(store)
        start = time.perf_counter()
        run(store)
        whole = (time.perf_counter() - start) / PAIRS * 1e6
        with profiling() as spent:
            run(store)
    path.unlink()
    named = sum(spent.seconds.values()) / PAIRS * 1e6
    sys.stdout.write(f"\n{title}: {whole:.0f} us per pair\n")
    for name, seconds in sorted(spent.seconds.items(), key=lambda item: -item[1]):
        sys.stdout.write(f"  {seconds / PAIRS * 1e6:8.1f} us  {name}\n")
    sys.stdout.write(f"  {whole - named:8.1f} us  other (Python)\n")


def _spin(core: int) -> None:
    os.sched_setaffinity(0, {core})
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    end = time.monotonic() + BUSY_SECONDS_MAX
    while time.monotonic() < end:
        pass


@contextlib.contextmanager
def awake() -> Iterator[None]:
    """Keep every core awake with an idle-priority busy loop while the block runs."""
    spinners = [multiprocessing.Process(target=_spin, args=(core,)) for core in os.sched_getaffinity(0)]
    for spinner in spinners:
        spinner.start()
    try:
        yield
    finally:
        for spinner in spinners:
            spinner.terminate()
            spinner.join()


@contextlib.contextmanager
def on_one_core() -> Iterator[None]:
    """Pin the threads started in the block to one core."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def waits(directory: Path) -> None:
    """Print how core sleep and core count affect callers that wait for the disk."""
    table = queue.Table()
    modes = {"default": contextlib.nullcontext, "cores kept awake": awake, "on one core": on_one_core}
    for _ in range(ROUNDS):
        for mode, context in modes.items():
            tessera_path = directory / "ours.db"
            plain_path = directory / "plain.db"
            queue.fill(tessera_path, queue.TASKS)
            plain.fill(plain_path, queue.TASKS)
            with context():
                table.measure(f"plain loop, {mode}", queue.run_baseline, plain_path, "full", plain.pairs)
                table.measure(f"library, 1 caller, {mode}", queue.library_alone, tessera_path)
                table.measure(f"plain loop, 8 threads, {mode}", plain.threads, plain_path, queue.SECONDS, 8)
                table.measure(f"library, 8 threads, {mode}", queue.library_threads, tessera_path, 8)
            for file in directory.iterdir():
                file.unlink()
    sys.stdout.write(f"\non the disk, medians of {ROUNDS} rounds\n")
    table.show()
    for scenario in ("1 caller", "8 threads"):
        for mode in modes:
            base = f"plain loop, {mode}" if scenario == "1 caller" else f"plain loop, {scenario}, {mode}"
            ratio = table.rate(f"library, {scenario}, {mode}") / table.rate(base)
            sys.stdout.write(f"\nlibrary, {scenario} / plain loop, {mode:20} {ratio:6.2f}")
    sys.stdout.write("\n")


def main() -> None:
    """Run both parts of the profile."""
    with tempfile.TemporaryDirectory(prefix="tessera-profile-", dir=MEMORY_DISK) as directory:
        statements("one caller", single_pairs, Path(directory))
        statements(f"batches of {SIZE}", in_batches, Path(directory))
    with tempfile.TemporaryDirectory(prefix="tessera-profile-", dir=".") as directory:
        waits(Path(directory))


if __name__ == "__main__":
    main()
