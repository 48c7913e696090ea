"""Subprocess helpers for the tests of operational faults."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence

DRAIN = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    sys.stdin.readline()
    while lease := store.claim("q", sys.argv[2]):
        store.heartbeat(lease.task_id, lease.fencing_token)
        store.submit(lease.task_id, lease.fencing_token, sys.argv[2], "key-" + lease.task_id)
"""


def start_python(code: str, *args: str) -> subprocess.Popen[str]:
    """Start a Python process that runs `code`, with its standard streams piped."""
    return subprocess.Popen(
        [sys.executable, "-c", code, *args],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def run_to_success(processes: Sequence[subprocess.Popen[str]]) -> None:
    """Tell the processes to start, wait for them, and assert that each exits with 0 and an empty stderr."""
    for process in processes:
        process.stdin.write("go\n")
        process.stdin.flush()
    errors = [process.communicate(timeout=120)[1] for process in processes]
    assert [(process.returncode, text) for process, text in zip(processes, errors, strict=True)] == [
        (0, "") for _ in processes
    ]
