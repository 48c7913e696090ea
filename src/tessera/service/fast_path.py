"""The fast path, which serves small single-transaction requests with plain callbacks.

Most requests are claims, heartbeats and submits. For such a request, creating an asyncio task and futures
would cost more than the operation itself.

Anything unusual, such as an unknown API key, an invalid body or a long-polling claim, is handed to the
regular code in `service.py`.

Why: docs/decisions/service.md#small-requests-take-a-fast-path
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from tessera.core.errors import TesseraError
from tessera.core.models import Model
from tessera.core.runtime import Runtime
from tessera.features.queue.creating.task_traces import of_tasks
from tessera.features.queue.models import Claim, ClaimBatch, Empty, SubmitAndClaim
from tessera.service.callers.edge_secret import Edge
from tessera.service.callers.key_cache import KeyCache, bearer_token
from tessera.service.claims.admission import Permit
from tessera.service.claims.chained_claims import Chained
from tessera.service.claims.claim_withdrawal import is_wait_or_withdrawal
from tessera.service.claims.waiting import LongPolling
from tessera.service.http import responses
from tessera.service.http.exchange import Exchange, Pairs
from tessera.service.http.preferences import as_preferred
from tessera.service.http.request import Request
from tessera.service.http.request_bodies import check_body_headers
from tessera.service.http.request_parsing import (
    Headers,
    check_no_key_in_body,
    params_from_body,
)
from tessera.service.http.routes import BATCHES, RoutedOperation, Routes
from tessera.service.telemetry import tracing
from tessera.service.telemetry.metrics import GONE, Metrics
from tessera.service.telemetry.request_tracker import RequestTracker
from tessera.storage.port import AsyncEngine

FAST_PATH_BODY_BYTES_MAX: Final = 65_536


class FastPath:
    """The shared state of the fast path, which serves small POST requests with callbacks instead of tasks."""

    def __init__(
        self,
        engine: AsyncEngine,
        routes: Routes,
        keys: KeyCache,
        edge: Edge,
        polling: LongPolling,
        tracker: RequestTracker,
        metrics: Metrics,
        runtime: Runtime,
    ) -> None:
        self.call = engine.call
        self.call_soon = asyncio.get_running_loop().call_soon
        self.polling = polling
        self.tracker = tracker
        self.metrics = metrics
        self.elapsed_us = runtime.elapsed_us
        self.keys = keys
        self._edge = edge
        self._targets = {
            route.template.encode(): target
            for route in routes
            if "{" not in route.template
            and (target := route.target("POST", {})) is not None
            and _is_one_transaction(target)
        }

    def try_request(self, path: bytes, pairs: Pairs, exchange: Exchange) -> FastRequest | None:
        """Return a `FastRequest` if a POST's path and headers allow it to take the fast path, or None."""
        target = self._targets.get(path)
        if target is None:
            return None
        request = FastRequest(self, target, Headers(pairs), exchange)
        headers = request.headers
        try:
            self._edge.check(request)
            request.caller = self.keys.known(bearer_token(headers))
            check_body_headers(headers, FAST_PATH_BODY_BYTES_MAX)
        except TesseraError:
            return None
        if (
            request.caller is None or headers.single(b"content-length") is None
        ):  # unknown key, or chunked body
            return None
        return request


def _is_one_transaction(target: RoutedOperation) -> bool:
    row = target.row
    return not (
        row.reads
        or row.is_multi_transaction
        or row.body == "bytes"
        or row.needs == "nothing"
        or issubclass(row.request, BATCHES)
    )


class FastRequest(Request):
    """A small POST request that is served with plain callbacks (the fast path) instead of in a task."""

    __slots__ = ("_chained", "_fast_path", "_permit", "params", "target")

    params: Model

    def __init__(
        self, fast_path: FastPath, target: RoutedOperation, headers: Headers, exchange: Exchange
    ) -> None:
        self._fast_path = fast_path
        self.target = target
        self.headers = headers
        self.exchange = exchange
        self.method = "POST"
        self.path = self.route = target.template
        self.verb = target.name

    def accept_body(self, body: bytes) -> bool:
        """Parse the request body, and return True if the request is simple enough to take the fast path.

        Returns False for an invalid body, a long-polling claim, a request to cancel an earlier claim, and
        `submit_and_claim` under heavy load.
        """
        headers = self.headers
        try:
            check_no_key_in_body(headers, body)
            params = params_from_body(self.target.row, {}, {}, headers, body)
        except TesseraError:
            return False
        self.params = of_tasks(params, tracing.traceparent_of(headers))
        if isinstance(params, SubmitAndClaim):
            return not self._fast_path.polling.chained.is_busy
        return not is_wait_or_withdrawal(params)

    def start(self) -> None:
        """Run the operation and send its response."""
        fast_path = self._fast_path
        fast_path.tracker.begin(self)
        if isinstance(self.params, Claim):
            self._request_admission(self.params)
        elif isinstance(self.params, SubmitAndClaim):
            self._start_chained(self.params)
        else:
            fast_path.call(self._on_result, self.target.run, self.caller, self.params)

    def _on_result(self, outcome: Any) -> None:
        fast_path = self._fast_path
        fast_path.metrics.record_latency(self.target.name, fast_path.elapsed_us() - self.started_us)
        self._reply(outcome)

    def _start_chained(self, params: SubmitAndClaim) -> None:
        assert self.caller is not None
        fast_path = self._fast_path
        self._chained: Chained = fast_path.polling.chained.begin(
            self.caller, params, disconnected=self.exchange.is_closing()
        )
        fast_path.call(self._on_chained_result, self.target.run, self.caller, self._chained.params)

    def _on_chained_result(self, outcome: Any) -> None:
        fast_path = self._fast_path
        fast_path.polling.chained.end(self._chained, outcome)
        fast_path.metrics.record_latency(self.target.name, fast_path.elapsed_us() - self.started_us)
        fast_path.call_soon(self._deliver_claim, outcome)  # lets the event loop notice a disconnect first

    def _request_admission(self, params: Claim) -> None:
        assert self.caller is not None
        admission = self._fast_path.polling.admission
        key_id = self.caller.key_id
        try:
            admission.check_rate_limit(key_id)
        except TesseraError as error:
            self._reply(error)
        else:
            admission.request_permit(
                self._on_admission, key_id, params.limit if isinstance(params, ClaimBatch) else 1
            )

    def _on_admission(self, permit: Permit | TesseraError) -> None:
        if isinstance(permit, TesseraError):
            self._reply(permit)
            return
        if self.exchange.is_closing():
            self._fast_path.polling.admission.release(permit, leased=False)
            self._record_disconnect()
            return
        self._permit = permit
        self._fast_path.call(self._on_claim_result, self.target.run, self.caller, self.params)

    def _on_claim_result(self, outcome: Any) -> None:
        fast_path = self._fast_path
        took_us = fast_path.polling.admission.release(
            self._permit, leased=not isinstance(outcome, Empty | Exception)
        )
        fast_path.metrics.record_latency(self.target.name, took_us)
        fast_path.call_soon(self._deliver_claim, outcome)  # lets the event loop notice a disconnect first

    def _deliver_claim(self, outcome: Any) -> None:
        if self.exchange.is_closing():
            assert self.caller is not None
            assert isinstance(self.params, Claim | SubmitAndClaim)
            self._fast_path.polling.release_unseen(self.caller, self.params, outcome)
            self._record_disconnect()
        else:
            self._reply(outcome)

    def _reply(self, outcome: Any) -> None:
        tracker = self._fast_path.tracker
        try:
            if isinstance(outcome, BaseException):
                response = tracker.failed(self, outcome)
            else:
                response = responses.from_result(self.target.row, as_preferred(self, outcome))
        except Exception as error:  # this is a callback, so no caller would handle it
            response = tracker.failed(self, error)
        response.reply(tracker.headers(self), self.exchange)
        tracker.record(self, response)

    def _record_disconnect(self) -> None:
        self._fast_path.tracker.record(self, None, GONE)
