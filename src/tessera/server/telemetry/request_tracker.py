"""Bookkeeping for every HTTP request: request ids, common headers, error responses and logging."""

from __future__ import annotations

from collections.abc import Iterator
from http import HTTPStatus
from itertools import count
from typing import Any, Final

from tessera.core.errors import TesseraError
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.server.http import responses
from tessera.server.http.cors import Cors
from tessera.server.http.exchange import Pairs
from tessera.server.http.request import Request
from tessera.server.telemetry import tracing
from tessera.server.telemetry.metrics import EMPTY, OK, Metrics
from tessera.server.telemetry.request_log import RequestLog

log = get_logger("tessera.service")

NO_CONTENT: Final = HTTPStatus.NO_CONTENT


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
        self._log.record(request_id, "-", "-", response.status, 0, None, response.code)
        return response

    def headers(self, request: Request) -> Pairs:
        """Return the headers that are added to every response."""
        return [(b"x-request-id", request.id.encode()), *self._cors.headers(request.headers)]

    def record(self, request: Request, response: responses.Response | None, outcome: str = OK) -> None:
        """Record a finished request in the metrics, the trace and the access log.

        `response` is None if the response was streamed or the client disconnected; `outcome` says which.
        """
        status, code = (0, None) if response is None else (response.status, response.code)
        outcome = code or (EMPTY if status == NO_CONTENT else outcome)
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
