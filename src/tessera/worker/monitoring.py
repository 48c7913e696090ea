"""Set up a worker's log output and metrics from `TESSERA_LOG` and `TESSERA_METRICS_PORT`."""

from __future__ import annotations

import logging
import os
import threading
from contextlib import ExitStack

from tessera.core import runtime, settings
from tessera.core.log_format import LogFormatter

started = threading.Event()  # set once the worker's app, if it has one, is loaded


def start() -> None:
    """Apply the variables that are set, for the rest of the process. Existing log handlers are kept."""
    started.set()
    if os.environ.get("TESSERA_LOG") and not logging.getLogger("tessera.worker").hasHandlers():
        log_to_stderr()
    port = settings.for_worker(os.environ).metrics_port
    if port is not None:
        from tessera.worker import metrics

        metrics.collect()
        metrics.serve(port)


def log_to_stderr(*, is_watched: bool = False) -> ExitStack:
    """Log to standard error in the format `TESSERA_LOG`. Return a context manager that undoes this.

    The root logger is left to the application. Its records get the same format while it has no handler.
    If a person is watching, lines are short unless `TESSERA_LOG` is set.
    """
    undo = ExitStack()
    handler = logging.StreamHandler()
    as_json = settings.for_worker(os.environ).log == "json"
    is_short = is_watched and not os.environ.get("TESSERA_LOG")
    handler.setFormatter(LogFormatter(runtime.real_runtime(), as_json, is_short=is_short))
    package_logger = logging.getLogger("tessera")
    worker_logger = logging.getLogger("tessera.worker")
    undo.callback(package_logger.removeHandler, handler)
    undo.callback(worker_logger.setLevel, worker_logger.level)
    undo.callback(setattr, logging, "lastResort", logging.lastResort)
    package_logger.addHandler(handler)
    worker_logger.setLevel(worker_logger.level or package_logger.level or logging.INFO)
    logging.lastResort = handler
    return undo
