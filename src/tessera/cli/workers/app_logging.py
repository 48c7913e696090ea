"""Keep an application's own log lines visible under `tessera work`."""

from __future__ import annotations

import logging
import os
import sysconfig
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tessera.durable.stored.credentials import task_packages

_INSTALLED: Final = f"-packages{os.sep}"
_STANDARD_LIBRARY: Final = sysconfig.get_path("stdlib") + os.sep


@contextmanager
def keeping_loggers_enabled() -> Iterator[None]:
    """Context manager for setting Django up after the application's modules have been imported.

    Django's `LOGGING` disables the existing loggers by default. Under `manage.py`, these would not exist yet.
    """
    loggers = [each for each in logging.root.manager.loggerDict.values() if isinstance(each, logging.Logger)]
    enabled = [each for each in loggers if not each.disabled and each.name.partition(".")[0] != "django"]
    try:
        yield
    finally:
        for logger in enabled:
            logger.disabled = False


@contextmanager
def showing_own_info() -> Iterator[None]:
    """Context manager that shows the INFO records of an application that has not configured logging.

    Use it inside `monitoring.log_to_stderr`, whose handler prints them. Those of libraries stay hidden.
    """
    handler = logging.lastResort
    if handler is None or logging.root.level != logging.WARNING:
        yield
        return
    logging.root.setLevel(logging.INFO)
    handler.addFilter(_is_shown)
    try:
        yield
    finally:
        handler.removeFilter(_is_shown)
        logging.root.setLevel(logging.WARNING)


def _is_shown(record: logging.LogRecord) -> bool:
    return record.levelno >= logging.WARNING or _has_own_level(record.name) or _is_from_application(record)


def _has_own_level(name: str) -> bool:
    """Return True if a level is set for a logger or for one of its ancestors below the root."""
    logger = logging.getLogger(name)
    while logger.parent is not None:
        if logger.level:
            return True
        logger = logger.parent
    return False


def _is_from_application(record: logging.LogRecord) -> bool:
    _, is_installed, inside = record.pathname.rpartition(_INSTALLED)
    if is_installed:
        return inside.partition(os.sep)[0].removesuffix(".py") in task_packages
    return record.name.partition(".")[0] != "tessera" and not record.pathname.startswith(_STANDARD_LIBRARY)
