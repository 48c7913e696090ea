"""Measure the wake service: send latency, delivery to a tmux pane, and start-up with a full queue.

python -m benchmarks.wake [DIRECTORY]

Requires tmux. DIRECTORY selects the disk to measure.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.wake.conftest import Daemon, Tmux

SENDS = 300
DELIVERIES = 20
QUEUED = 1_000


def median(times: list[float]) -> float:
    """Return the median of `times`, converted from seconds to milliseconds."""
    return sorted(times)[len(times) // 2] * 1e3


def timed(operation: Callable[[], Any]) -> float:
    """Return the duration of one call in seconds."""
    begin = time.perf_counter()
    operation()
    return time.perf_counter() - begin


def disk(directory: Path) -> float:
    """Return the median milliseconds for a small write and fdatasync in the directory."""
    with open(directory / "probe", "wb", buffering=0) as file:

        def once() -> None:
            file.write(b"x" * 4_096)
            os.fdatasync(file.fileno())

        return median([timed(once) for _ in range(100)])


def sends(daemon: Daemon) -> float:
    """Return the median milliseconds for a send, with one client and a new connection each time."""
    daemon.register("file", {"path": str(daemon.directory / "out.txt")}, delivery_ack_mode="injected")
    numbers = iter(range(SENDS))
    return median([timed(lambda: daemon.send(f"s{next(numbers)}", "x" * 200)) for _ in range(SENDS)])


def deliveries(daemon: Daemon, tmux: Tmux) -> float:
    """Return the median milliseconds from a send until the pane's application receives the text."""
    pane, log = tmux.composer()
    arguments = ("attach", "--repo", "web", "--pane", pane, "--tmux-socket", tmux.socket, "--bracketed")
    daemon.run(*arguments, "--ack-mode", "injected")
    times = []
    for number in range(DELIVERIES):

        def once(number: int = number) -> None:
            daemon.send(f"d{number}", "x" * 200, target_repo="web")
            while len(log.submitted()) <= number:
                time.sleep(0.002)

        times.append(timed(once))
        time.sleep(0.5)  # otherwise the next send waits for this one to leave the composer
    return median(times)


def full_start(daemon: Daemon, tmux: Tmux) -> float:
    """Return the milliseconds from launching a service with a full queue to its first delivery."""
    pane, log = tmux.composer()
    arguments = ("attach", "--repo", "web", "--pane", pane, "--tmux-socket", tmux.socket, "--bracketed")
    endpoint = daemon.run(*arguments, "--ack-mode", "injected", "--name", "full").stdout.strip()
    tmux("copy-mode", "-t", pane)  # copy mode blocks delivery, so the wakes queue up
    for number in range(QUEUED):
        daemon.send(f"q{number}", "x" * 200, target_repo="web", endpoint_id=endpoint)
    daemon.stop()
    tmux("copy-mode", "-q", "-t", pane)

    def first() -> None:
        daemon.start()
        while not log.submitted():
            time.sleep(0.002)

    return timed(first) * 1e3


def main() -> None:
    """Print each measurement with its goal."""
    parent = sys.argv[1] if len(sys.argv) > 1 else None
    with tempfile.TemporaryDirectory(prefix="tw", dir=parent) as name:
        directory = Path(name)
        daemon = Daemon(directory)
        tmux = Tmux(directory)
        try:
            sync = disk(directory)
            daemon.start()
            report("one fdatasync", sync, None)
            report("send to response", sends(daemon), 3 * sync + 2)
            report("send to text submitted in a pane", deliveries(daemon, tmux), 400)
            report(f"start with {QUEUED} queued to first text", full_start(daemon, tmux), 1_000)
        finally:
            daemon.close()
            tmux.close()


def report(label: str, found: float, bound: float | None) -> None:
    """Print one measurement and its goal, if it has one."""
    goal = "" if bound is None else f"   goal: {bound:.1f} ms"
    sys.stdout.write(f"{label:44} median {found:7.2f} ms{goal}\n")


if __name__ == "__main__":
    main()
