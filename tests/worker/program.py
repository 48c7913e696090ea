"""A worker process: `python program.py STORE_URL DIRECTORY`. Each handler creates a file when it starts."""

from __future__ import annotations

import sys
from pathlib import Path

from tessera.worker import Worker

url = sys.argv[1]
directory = Path(sys.argv[2])
worker = Worker("q", url, name="program", grace_seconds=0.2, poll_seconds=600)


@worker.handles("wait")
def wait(lease, context):
    """Wait until the worker stops."""
    (directory / lease.task_id).touch()
    context.wait(600)


@worker.handles("deaf")
def deaf(lease, context):
    """Ignore the request to stop."""
    (directory / lease.task_id).touch()
    __import__("time").sleep(600)


worker.run()
