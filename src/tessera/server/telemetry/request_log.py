"""Logging to standard error, including one line per request.

A request's log line contains the route template, never the actual path or query. Secrets are redacted.
"""

from __future__ import annotations

import logging
from asyncio import AbstractEventLoop
from contextlib import suppress
from http import HTTPStatus
from typing import Final, TextIO

import msgspec

from tessera.core.log_format import LogFormatter
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339_uncached

_FLUSH_SECONDS: Final = 0.1
_FLUSH_LINES: Final = 500
_encode = msgspec.json.Encoder().encode


def set_up_logging(stream: TextIO, runtime: Runtime, as_json: bool) -> None:
    """Send all log output to `stream`."""
    handler = logging.StreamHandler(stream)
    handler.setFormatter(LogFormatter(runtime, as_json))
    logging.basicConfig(handlers=[handler], level=logging.INFO, force=True)
    for quiet in ("asyncio", "mcp"):
        logging.getLogger(quiet).setLevel(logging.WARNING)
    logging.getLogger("uvicorn.error").setLevel(logging.ERROR)  # any client could fill the log with warnings


class RequestLog:
    """A buffered access log, flushed within 0.1 seconds.

    Writing each line separately would cost as much as an operation.
    """

    def __init__(
        self,
        stream: TextIO,
        runtime: Runtime,
        as_json: bool,
        loop: AbstractEventLoop,
        *,
        only_errors: bool = False,
    ) -> None:
        self._lowest_status = HTTPStatus.INTERNAL_SERVER_ERROR.value if only_errors else 0
        self._stream = stream
        self._runtime = runtime
        self._as_json = as_json
        self._loop = loop
        self._lines: list[str] = []

    def record(
        self,
        request_id: str,
        method: str,
        route: str,
        status: int,
        ms: float,
        key_id: str | None,
        code: str | None,
    ) -> None:
        """Log a request that took `ms` milliseconds. `status` is 0 for a disconnect or a stream."""
        if status < self._lowest_status:
            return
        at = rfc3339_uncached(self._runtime.now_us())
        if self._as_json:
            line = {
                "at": at,
                "id": request_id,
                "method": method,
                "route": route,
                "status": status,
                "ms": ms,
                "key": key_id,
                "code": code,
            }
            self._lines.append(_encode(line).decode())
        else:
            self._lines.append(
                f"{at} {request_id} {method} {route} {status} {ms:.1f} {key_id or '-'} {code or '-'}"
            )
        if len(self._lines) == 1:
            self._loop.call_later(_FLUSH_SECONDS, self.flush)
        elif len(self._lines) >= _FLUSH_LINES:
            self.flush()

    def flush(self) -> None:
        """Write the buffered lines. If the stream is closed, drop them so that requests are unaffected."""
        lines, self._lines = self._lines, []
        if not lines:
            return
        with suppress(OSError, ValueError):
            self._stream.write("\n".join(lines) + "\n")
            self._stream.flush()
