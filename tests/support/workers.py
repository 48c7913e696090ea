"""Run a worker beside a test, and read its messages."""

import linecache
import re
import threading
from contextlib import contextmanager

from tests.support.waiting import until


@contextmanager
def running(worker):
    """Run `worker` in a thread, and yield its `WorkerRun`."""
    thread = threading.Thread(target=worker.run, daemon=True)
    thread.start()
    try:
        until(lambda: worker._current_run)
        yield worker._current_run
    finally:
        worker.stop(at_once=True)
        until(lambda: not thread.is_alive())


def named_line(text):
    """Return the source line that a message points to."""
    path, number = re.search(r"is at (\S+):(\d+)", text).groups()
    return linecache.getline(path, int(number)).strip()
