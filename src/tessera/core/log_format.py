"""The format of a log line, which the server, workers and commands share."""

from __future__ import annotations

import logging
from typing import Final

import msgspec

from tessera.core.loggers import redact_record
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339

_TASK_FIELDS: Final = ("task_id", "queue", "kind", "attempt", "outcome")  # in a worker's records


class LogFormatter(logging.Formatter):
    """A formatter that writes text or JSON and redacts secrets."""

    def __init__(self, runtime: Runtime, as_json: bool, *, is_short: bool = False) -> None:
        super().__init__()
        self._is_short = is_short
        self._now_us = runtime.now_us
        self._as_json = as_json

    def format(self, record: logging.LogRecord) -> str:
        """Format a log record as JSON or plain text, with secrets redacted."""
        if redact_record not in logging.getLogger(record.name).filters:  # another package's logger
            redact_record(record)
        message = super().format(record)
        at = rfc3339(self._now_us())
        if self._is_short:
            return f"{at[11:19]}Z {message}"
        if not self._as_json:
            return f"{at} {record.levelname.lower()} {record.name}: {message}"
        line = {"at": at, "level": record.levelname.lower(), "logger": record.name, "message": message}
        line |= {name: getattr(record, name) for name in _TASK_FIELDS if hasattr(record, name)}
        return msgspec.json.encode(line).decode(errors="replace")
