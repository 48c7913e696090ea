"""Loggers that redact secrets, whichever handlers an application installs, and that stay enabled."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from logging import Logger, LogRecord


class _LazyLogger:
    """A proxy for the standard logger with the given name."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> Any:
        return getattr(get_logger(self._name), attribute)


def logger(name: str) -> Logger:
    """Return a lazy `get_logger(name)`. Most commands log nothing, and `logging` loads slowly."""
    return cast("Logger", _LazyLogger(name))


def get_logger(name: str) -> Logger:
    """Return the standard logger with the given name, and make it redact its records."""
    import logging

    standard = logging.getLogger(name)
    if redact_record not in standard.filters:
        standard.addFilter(redact_record)
        standard.__class__ = _never_disabled(cast("type", type(standard)))
    return standard


@cache
def _never_disabled(logger_class: type) -> type[Logger]:
    """Return a subclass that ignores `disabled`. Levels, handlers and filters still apply.

    By default, `dictConfig` and `fileConfig` disable every existing logger that they do not name. They can
    run at any time, even inside a task, and would hide all later failures.
    """
    disabled = property(lambda logger: False, lambda logger, value: None)
    return type(logger_class.__name__, (logger_class,), {"disabled": disabled})


def redact_record(record: LogRecord) -> bool:
    """Remove the secrets from a record's message and traceback. As a filter, this accepts every record."""
    import logging

    from tessera.core import redaction

    try:
        text = logging.Formatter().format(record)
    except Exception:  # the handler reports it, whereas a filter would raise it to the caller
        return True
    redacted = redaction.for_process().redact(text)
    if redacted != text:
        record.msg = record.message = redacted
        record.args = record.exc_info = record.exc_text = record.stack_info = None
    return True
