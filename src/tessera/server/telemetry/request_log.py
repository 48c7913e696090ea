"""Give each HTTP request an id, and record its outcome in the log, the metrics and the trace.

A request's log line contains the route template, never the actual path or query. Secrets are redacted.
"""

from __future__ import annotations

import logging
from asyncio import AbstractEventLoop
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from itertools import count
from typing import Any, Final, TextIO

import msgspec

from tessera.core.errors import TesseraError
from tessera.core.log_format import LogFormatter
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339_uncached
from tessera.server.http import responses
from tessera.server.http.request import Pairs, Request
from tessera.server.http.responses import Cors
from tessera.server.telemetry import tracing
from tessera.server.telemetry.metrics import EMPTY, OK, Metrics

log = get_logger("tessera.service")
_FLUSH_SECONDS: Final = 0.1
_FLUSH_LINES: Final = 500
_encode = msgspec.json.Encoder().encode


class RequestTracker:
    """Gives each incoming request an id, supplies common response headers, and logs the outcome."""

    def __init__(
        self, runtime: Runtime, cors: Cors, metrics: Metrics, requests: RequestLog, spans: Any
    ) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._cors = cors
        self._metrics = metrics
        self._log = requests
        self._spans = spans
        # Ids are a random prefix for this process, and a counter in hexadecimal.
        self._ids: Iterator[str] = map(f"{runtime.new_id('q_')[-12:]}-%x".__mod__, count(1))

    def begin(self, request: Request) -> None:
        """Assign the request an id and record its start time."""
        request.id = next(self._ids)
        request.started_us = self._elapsed_us()

    def failed(self, request: Request, error: BaseException) -> responses.Response:
        """Build the response for an error. Unexpected errors are logged and hidden from the client."""
        if isinstance(error, TesseraError):
            return responses.from_error(error)
        log.error("request %s failed", request.id, exc_info=error)
        return responses.from_error(TesseraError())

    def reject_malformed(self, error: TesseraError) -> responses.Response:
        """Count and log a request that the server has refused, and return its response."""
        request_id = next(self._ids)
        response = responses.from_error(error)
        response.headers.append((b"x-request-id", request_id.encode()))
        self._metrics.record_status(response.status)
        self._log.record(
            request_id, method="-", route="-", status=response.status, ms=0, key_id=None, code=response.code
        )
        return response

    def headers(self, request: Request) -> Pairs:
        """Return the headers that are added to every response."""
        return [(b"x-request-id", request.id.encode()), *self._cors.headers(request.headers)]

    def record(self, request: Request, response: responses.Response | None, outcome: str = OK) -> None:
        """Record a finished request in the metrics, the trace and the access log.

        `response` is None if the response was streamed or the client disconnected; `outcome` says which.
        """
        status, code = (0, None) if response is None else (response.status, response.code)
        outcome = code or (EMPTY if status == HTTPStatus.NO_CONTENT else outcome)
        self._metrics.record_status(status)
        if request.verb is not None:
            self._metrics.record_outcome(request.verb, outcome)
        if self._spans is not None and tracing.is_traced(request.path):
            route = "-" if request.route == "-" else request.root_path + request.route
            self._spans.record_response(request.method, route, status)
            self._spans.record_outcome(request.verb, outcome)
        self._log.record(
            request.id,
            request.method if request.route != "-" else "-",
            request.route,
            status,
            (self._elapsed_us() - request.started_us) / 1_000,
            None if request.caller is None else request.caller.key_id,
            code,
        )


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
