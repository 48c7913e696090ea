"""A worker process: `python program.py STORE_URL DIRECTORY`. Each handler creates a file when it starts."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path

from tessera.worker import Stopped, Worker

url, directory = sys.argv[1], Path(sys.argv[2])
worker = Worker("q", url, name="program", grace_seconds=0.2, poll_seconds=600)


@worker.handles("wait")
def wait(lease, context):
    """Wait until the worker stops."""
    (directory / lease.task_id).touch()
    context.wait(60)


@worker.handles("deaf")
def deaf(lease, context):
    """Ignore the request to stop."""
    (directory / lease.task_id).touch()
    __import__("time").sleep(60)


@worker.handles("finish")
def finish(lease, context):
    """Return a result as soon as the worker is stopping."""
    (directory / lease.task_id).touch()
    with suppress(Stopped):
        context.wait(60)
    return "just in time"


worker.run()
