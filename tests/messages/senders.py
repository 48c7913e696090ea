"""Processes that send messages concurrently."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

LONG = "TESSERA_LONG" in os.environ
PROCESSES, SENDS = (20, 50) if LONG else (6, 8)


SENDER = """
import sys
from tessera import messages
catalog, sender, sends = sys.argv[1:]
with messages.open(catalog) as mail:
    sys.stdin.read()  # wait for the start signal
    for number in range(int(sends)):
        sys.stdout.write(mail.send(sender, "h.bob", f"{sender} {number}") + "\\n")
"""


def start_senders(catalog: Path, senders: Sequence[str]) -> list[subprocess.Popen[str]]:
    """Start a process for each sender and release them together."""
    command = [sys.executable, "-c", SENDER, str(catalog)]
    return release_together([start([*command, sender, str(SENDS)]) for sender in senders])


def start(command: Sequence[str]) -> subprocess.Popen[str]:
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def release_together(processes: list[subprocess.Popen[str]]) -> list[subprocess.Popen[str]]:
    for process in processes:
        assert process.stdin is not None
        process.stdin.close()
    return processes


def collect_output(processes: Sequence[subprocess.Popen[str]]) -> list[str]:
    """Wait for the processes and return the words that they printed."""
    printed = []
    for process in processes:
        assert process.stdout is not None
        printed += process.stdout.read().split()
        process.stdout.close()
        assert process.wait() == 0
    return printed
