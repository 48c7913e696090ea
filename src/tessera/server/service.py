"""The HTTP application, which dispatches requests to operations.

Checks run in this order: the reverse proxy's secret, path and method, API key, body size and content. The
operation checks everything else inside its transaction.

An operation is one call of the API, such as `claim`. Its entry in the table of operations is `target.row`.

Why: docs/decisions/service.md#one-table-driven-dispatcher
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from tessera.access.grants import Caller, require_admin
from tessera.api.operations import OPERATIONS
from tessera.claims.ordered_log import OrderedLog
from tessera.core.documents.json_size import check_container_count
from tessera.core.errors import MethodNotAllowed, NotFound
from tessera.core.runtime import Runtime
from tessera.core.settings import Settings
from tessera.models import Claim, ClaimNext, ClaimTask, Model, SubmitAndClaim
from tessera.queue import long_polling
from tessera.queue.task_traces import of_tasks
from tessera.server.authentication import ANONYMOUS, Edge, KeyCache, bearer_token
from tessera.server.endpoints import mcp
from tessera.server.endpoints.blob_routes import BlobRoutes
from tessera.server.endpoints.event_streams import EventStreams, Followed
from tessera.server.endpoints.prometheus import GaugeSource, PrometheusExporter
from tessera.server.endpoints.public_documents import (
    DOCUMENT_PATHS,
    Readiness,
    check_read_method,
    serve_document,
)
from tessera.server.http import responses
from tessera.server.http.request import ClientDisconnected, Request, WaitForDisconnect
from tessera.server.http.request_bodies import BodyReader
from tessera.server.http.request_parsing import (
    check_no_key_in_body,
    check_no_key_in_query,
    params_from_body,
    params_from_url,
    query_fields,
    without_api_version,
)
from tessera.server.http.responses import Cors, as_preferred
from tessera.server.http.routes import BATCHES, METRICS, OPEN_PATHS, READYZ, RoutedOperation, Routes
from tessera.server.long_polling import LongPolling
from tessera.server.notifier import LOG, Notifier
from tessera.server.pages.local_user import MailReader
from tessera.server.pages.monitoring.attention import StallReader
from tessera.server.pages.routes import Pages
from tessera.server.telemetry import tracing
from tessera.server.telemetry.metrics import GONE, OK, Metrics
from tessera.server.telemetry.request_log import RequestLog, RequestTracker
from tessera.storage.operations_async import run_steps_async
from tessera.storage.port import AsyncEngine, CommitSummary

if TYPE_CHECKING:
    from tessera.monitoring.alerts.notifier import Notifier as AlertNotifier

CONCURRENT_BATCHES: Final = 2  # concurrent batch operations, limited to keep the event loop responsive


class ServiceParts(Struct, frozen=True):
    """What one run of the service is made from."""

    settings: Settings
    runtime: Runtime
    open_engine: Callable[[asyncio.AbstractEventLoop], AsyncEngine]
    ordered_log: OrderedLog
    alerts: AlertNotifier | None
    gauge_sources: Iterable[GaugeSource] = ()  # for `/metrics`
    public_status: bool = True  # whether `/board` and `/v1/health` are served without an API key
    user_mail: MailReader | None = None
    team_stalls: StallReader | None = None


class Service:
    """The HTTP application that serves one store. Use it only from the event loop's thread."""

    def __init__(self, parts: ServiceParts, engine: AsyncEngine, requests: RequestLog, spans: Any) -> None:
        settings = parts.settings
        runtime = parts.runtime
        self._public_status = parts.public_status
        self._spans = spans
        self._ordered_log = parts.ordered_log
        self._engine = engine
        self._runtime = runtime
        self._edge = Edge(settings.edge_secret)
        self._routes = Routes(OPERATIONS.values())
        self._keys = KeyCache(engine, runtime)
        self._readiness = Readiness(engine)
        self._cors = Cors(settings.cors_origins)

        self._bodies = BodyReader()
        self._blobs = BlobRoutes(engine, self._bodies)
        self._pages = Pages(
            engine,
            self._keys,
            self._bodies,
            settings,
            runtime,
            parts.alerts,
            public_status=parts.public_status,
            user_mail=parts.user_mail,
            team_stalls=parts.team_stalls,
        )
        self._notifier = Notifier()
        self._streams = EventStreams(engine, self._notifier)
        self._metrics = Metrics()
        self._tracker = RequestTracker(runtime, self._cors, self._metrics, requests, spans)
        self._polling = LongPolling(
            engine, settings, runtime, self._notifier, self._metrics, parts.ordered_log
        )
        self.exporter = PrometheusExporter(
            engine, self._metrics, self._polling.admission, lambda: self._streams.count, parts.gauge_sources
        )
        tool_calls = mcp.ToolCalls(self._routes, self._run_operation, self._metrics.record_outcome, spans)
        self._mcp = mcp.Mcp(tool_calls, settings, self._authenticate, self._body)
        self._batches = asyncio.Semaphore(CONCURRENT_BATCHES)
        self.reject_malformed = self._tracker.reject_malformed
        self.sample = self._pages.sample  # samples queue activity for the status board
        engine.watch(self._on_commit)

    def stop(self) -> None:
        """Reject new claims and end all long polls and streams. Other requests are still served."""
        self._polling.stop()
        self._streams.stop()
        self._pages.live.stop()
        self._notifier.notify_all()

    def listening(self) -> AbstractContextManager[asyncio.Event]:
        """Return a context manager that yields an `asyncio.Event`.

        The `asyncio.Event` is set whenever the store's event log grows.
        """
        return self._notifier.listening(LOG)

    async def handle(self, request: Request) -> None:
        """Handle one request."""
        if self._spans is None or not tracing.is_traced(request.path):
            await self._serve(request)
        else:
            with self._spans.request(tracing.traceparent_of(request.headers)):
                await self._serve(request)

    async def _serve(self, request: Request) -> None:
        self._tracker.begin(request)
        outcome = OK
        try:
            response = await self._route(request)
        except ClientDisconnected:
            response = None
            outcome = GONE
        except Exception as error:
            response = self._tracker.failed(request, error)
        if response is not None:
            await response.send(self._tracker.headers(request), request.exchange)
        self._tracker.record(request, response, outcome)

    async def _route(self, request: Request) -> responses.Response | None:
        """Route a request and return its response, or None if the response was streamed."""
        path = request.path
        if path not in OPEN_PATHS:
            self._edge.check(request)
        if path in DOCUMENT_PATHS:
            request.route = path
            return await serve_document(request, self._engine, self._cors)
        if path == READYZ:
            request.route = READYZ
            return check_read_method(request, self._cors) or await self._readiness.respond()
        if path == METRICS:
            request.route = METRICS
            return await self._serve_metrics(request)
        if path in mcp.PATHS:
            request.route = mcp.PATHS[path]
            if request.method == "OPTIONS":
                return self._cors.preflight(mcp.ALLOW)
            return await self._mcp.post(request)
        request.query = without_api_version(request.query)
        matched = self._routes.find(path)
        if matched is None:
            page = self._pages.find(path)
            if page is not None:
                request.route = page[0].template
                address = self._edge.address(request)
                return await self._pages.handle(request, *page, address)
            check_no_key_in_query(request.query)
            raise NotFound("the service has no such path; check its URL, or see /docs for the routes")
        route, path_params = matched
        request.route = route.template
        if request.method == "OPTIONS":
            return self._cors.preflight(route.allow)
        if route.target(request.method, {}) is None:
            raise MethodNotAllowed(allow=route.allow)
        check_no_key_in_query(request.query)
        fields = query_fields(request.query)
        target = route.target(request.method, fields)
        assert target is not None
        request.verb = target.row.name
        is_public = self._public_status and target.row.needs == "nothing"
        caller = ANONYMOUS if is_public else await self._authenticate(request)
        request.caller = caller
        if target.row.body == "bytes":
            params = params_from_url(target.row, path_params, fields, request.headers)
            return await self._blobs.put(target, caller, params, request)
        if target.row.response_body == "bytes":
            return await self._blobs.get(route, target, caller, (path_params, fields), request)
        if target.row.method == "GET":
            params = params_from_url(target.row, path_params, fields, request.headers)
        else:
            body = await self._body(request)
            params = params_from_body(target.row, path_params, fields, request.headers, body)
        return await self._run(request, target, caller, params)

    async def _serve_metrics(self, request: Request) -> responses.Response:
        """Serve `/metrics`, which requires an admin key."""
        response = check_read_method(request, self._cors)
        if response is not None:
            return response
        caller = request.caller = await self._authenticate(request)
        require_admin(caller)
        accept = (request.headers.single(b"accept") or b"").decode("latin-1")
        return responses.text(*await self.exporter.page(caller, accept))

    async def _authenticate(self, request: Request) -> Caller:
        secret = bearer_token(request.headers)
        return await self._keys.caller(secret, self._edge.address(request))

    async def _body(self, request: Request) -> bytes:
        body = await self._bodies.read(request.headers, request.exchange)
        check_no_key_in_body(request.headers, body)
        check_container_count(body)
        return body

    async def _run(
        self, request: Request, target: RoutedOperation, caller: Caller, params: Model
    ) -> responses.Response | None:
        if isinstance(params, Followed) and params.follow and request.method == "GET":
            return await self._streams.follow(request, target, caller, params, self._tracker.headers(request))
        trace = tracing.traceparent_of(request.headers) if self._spans is None else self._spans.here()
        params = of_tasks(params, trace)
        result = await self._run_operation(
            target, caller, params, request.exchange.wait_for_disconnect, request.exchange.is_closing
        )
        return responses.from_result(target.row, as_preferred(request, result))

    async def _run_operation(
        self,
        target: RoutedOperation,
        caller: Caller,
        params: Model,
        wait_for_disconnect: WaitForDisconnect,
        is_disconnected: Callable[[], bool],
    ) -> Any:
        """Run an operation for HTTP or MCP, annotate the trace, and return the result."""
        result = await self._dispatch(target, caller, params, wait_for_disconnect, is_disconnected)
        if self._spans is not None:
            await tracing.annotate_span(self._spans, self._engine, target, params, result)
        return result

    async def _dispatch(
        self,
        target: RoutedOperation,
        caller: Caller,
        params: Model,
        wait_for_disconnect: WaitForDisconnect,
        is_disconnected: Callable[[], bool],
    ) -> Any:
        if isinstance(params, Claim):
            return await self._polling.claim(target, caller, params, wait_for_disconnect, is_disconnected)
        if isinstance(params, ClaimNext | ClaimTask):
            return await self._polling.lite_claim(target, caller, params, is_disconnected)
        since_us = self._runtime.elapsed_us()
        try:
            if target.row.is_multi_transaction:
                operation = target.row.start(caller, params, self._ordered_log)
                return await run_steps_async(operation, self._engine, caller)
            if target.row.reads:
                return await self._polling.read(target, caller, params, wait_for_disconnect)
            if isinstance(params, SubmitAndClaim):
                async with self._batches if self._polling.has_many_submits else nullcontext():
                    return await self._polling.submit_and_claim(target, caller, params, is_disconnected)
            if isinstance(params, BATCHES):
                async with self._batches:
                    return await self._engine.submit(target.run, caller, params)
            return await self._engine.submit(target.run, caller, params)
        finally:
            if not long_polling.seconds(params):  # a long poll's duration is not engine latency
                self._metrics.record_latency(target.row.name, self._runtime.elapsed_us() - since_us)

    def _on_commit(self, commit: CommitSummary) -> None:
        if commit.may_revoke_keys:
            self._keys.forget()
        self._polling.on_commit(commit)
        self._notifier.on_commit(commit)
        self._pages.live.on_commit()
