"""The `/mcp` endpoint, which serves MCP tools over Streamable HTTP.

Each POST is independent, carries one message and gets one JSON response. API keys and limits are the same as
for the rest of the service.
"""

from __future__ import annotations

import asyncio
import ipaddress
from codecs import BOM_UTF8
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from tessera.access.grants import Caller
from tessera.core.errors import (
    Forbidden,
    InvalidRequest,
    MethodNotAllowed,
    NotFound,
    TesseraError,
    Unauthorized,
)
from tessera.core.loggers import get_logger
from tessera.core.proxies import is_loopback
from tessera.core.settings import Settings
from tessera.core.trace_context import well_formed
from tessera.mcp import declarations, message_limits, tool_server
from tessera.models import Claim, Empty, Model
from tessera.queue.task_traces import of_tasks
from tessera.server.http.request import ClientDisconnected, Exchange, Request, WaitForDisconnect
from tessera.server.http.request_parsing import Headers, check_content_type, check_no_key_in_query
from tessera.server.http.responses import JSON, PLAIN, Response
from tessera.server.http.routes import MCP, MCP_SHORT, RoutedOperation, Routes
from tessera.server.long_polling import until_disconnect
from tessera.server.telemetry import tracing
from tessera.server.telemetry.metrics import GONE, outcome_of

if TYPE_CHECKING:
    from tessera.mcp.sdk_server import ToolServer
    from tessera.mcp.tool_catalog import Tool

PATHS: Final = {MCP: MCP, f"{MCP}/": MCP, MCP_SHORT: MCP_SHORT}  # request path -> route
ALLOW: Final = "POST, OPTIONS"
_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_WILDCARD_ADDRESSES: Final = frozenset({"0.0.0.0", "::"})  # noqa: S104 - only compared, never bound
_MCP_HEADERS: Final = (b"mcp-protocol-version", b"mcp-method", b"mcp-name")  # the SDK never sees the API key
_ERROR_CODES: Final = {200: None, 202: None, 404: NotFound.code}  # for the request log
_NOT_JSON: Final = (-32700, "the body is not valid JSON")
_NOT_A_MESSAGE: Final = (-32600, "the body must be one JSON-RPC request or notification")

log = get_logger("tessera.service")
RunOperation = Callable[
    [RoutedOperation, Caller, Model, WaitForDisconnect, Callable[[], bool]], Awaitable[Any]
]


class _Params(msgspec.Struct, frozen=True, rename="camel"):
    request_id: Any = None


class _Message(msgspec.Struct, frozen=True):
    """The envelope of a JSON-RPC message.

    It is parsed here because the SDK ignores a cancellation without a session, and echoes an invalid body.
    """

    jsonrpc: Literal["2.0"]
    method: str
    id: int | str | msgspec.UnsetType = msgspec.UNSET
    params: _Params = _Params()


class Mcp:
    """The HTTP handler for the MCP endpoints."""

    def __init__(
        self,
        calls: ToolCalls,
        settings: Settings,
        authenticate: Callable[[Request], Awaitable[Caller]],
        body: Callable[[Request], Awaitable[bytes]],
    ) -> None:
        self._calls = calls
        self._authenticate = authenticate
        self._body = body
        has_all_tools = settings.mcp_tools == "all"
        # A form is the variant of the tool list that a path offers.
        self._forms = {
            path: tool_server.form(wide=has_all_tools, short=path == MCP_SHORT) for path in PATHS.values()
        }
        self._host_policy = HostPolicy(settings)
        self._server_class: type[ToolServer] | None = None

    async def post(self, request: Request) -> Response:
        """Handle one POST. Raise `ClientDisconnected` if the client disconnects."""
        if request.method != "POST":
            raise MethodNotAllowed(allow=ALLOW)
        check_no_key_in_query(request.query)
        headers = request.headers
        caller = request.caller = await self._authenticate(request)
        self._host_policy.check(headers)
        check_content_type(headers.get(b"content-type"))
        body = (await self._body(request)).removeprefix(BOM_UTF8)
        if refusal := message_limits.refusal(body):
            return Response(HTTPStatus.BAD_REQUEST, PLAIN, msgspec.json.encode(refusal), InvalidRequest.code)
        try:
            message = msgspec.json.decode(body, type=_Message)
        except (ValueError, RecursionError) as error:
            code, text = _NOT_A_MESSAGE if isinstance(error, msgspec.ValidationError) else _NOT_JSON
            document = {"jsonrpc": "2.0", "id": None, "error": {"code": code, "message": text}}
            return Response(HTTPStatus.BAD_REQUEST, PLAIN, msgspec.json.encode(document), InvalidRequest.code)
        if message.method == "notifications/cancelled" and isinstance(message.params.request_id, int | str):
            self._calls.cancel(caller, message.params.request_id)
        return await self._respond(request, message.id, body)

    async def _respond(self, request: Request, request_id: object, body: bytes) -> Response:
        """Have the SDK handle a message, and run any tool for the request's caller."""
        form = self._forms[request.route]
        errors: list[TesseraError | ClientDisconnected] = []

        async def run_tool(traceparent: str | None, tool: Tool, arguments: dict[str, Any]) -> Any:
            from tessera.mcp import tool_catalog  # imported lazily, like the tools

            execute = partial(self._calls.run_tool, request, request_id, traceparent)
            try:
                return await tool_catalog.run_or_reclaim(execute, tool, arguments)
            except (TesseraError, ClientDisconnected) as error:
                errors.append(error)
                raise error if isinstance(error, TesseraError) else TesseraError() from None

        async def call(
            caller: declarations.Caller, name: str, arguments: dict[str, Any]
        ) -> declarations.Result:
            return await tool_server.call(form, name, arguments, partial(run_tool, caller.traceparent))

        if self._server_class is None:  # in a thread, so that the import does not delay heartbeats
            self._server_class = (await asyncio.to_thread(import_module, "tessera.mcp.sdk_server")).ToolServer
        offer = declarations.Offer(tool_server.instructions(form), partial(tool_server.listed, form), call)
        headers = [(name, value) for name in _MCP_HEADERS if (value := request.headers.get(name)) is not None]
        accept = (b"accept", request.headers.get(b"accept") or b"*/*")
        status, document = await self._server_class(offer).post([*headers, accept, JSON], body)
        code = _ERROR_CODES.get(status, InvalidRequest.code)
        for error in reversed(errors):
            if isinstance(error, Unauthorized | ClientDisconnected):  # the model cannot fix these
                raise error
            code = error.code
        return Response(status, PLAIN, document, code)


class ToolCalls:
    """Runs MCP tool calls. It tracks the claims in progress, so that clients can cancel them."""

    def __init__(
        self,
        routes: Routes,
        run_operation: RunOperation,
        record_outcome: Callable[[str, str], None],
        spans: Any,
    ) -> None:
        self._targets = routes.by_verb()
        self._run_operation = run_operation
        self._record_outcome = record_outcome
        self._spans = spans
        self._claims: defaultdict[tuple[str | None, object], list[asyncio.Event]] = defaultdict(list)

    def cancel(self, caller: Caller, request_id: int | str) -> None:
        """Cancel the pending `claim` tool calls that have this API key and JSON-RPC request id.

        Clients that share an API key may use the same request ids, so another client's call can be cancelled
        by mistake. This is harmless: the call just reports that no task was found.
        """
        for cancelled in self._claims.get((caller.key_id, request_id), ()):
            cancelled.set()

    async def run_tool(
        self, request: Request, request_id: object, trace: str | None, tool: Tool, arguments: dict[str, Any]
    ) -> Any:
        """Run a tool's operation for the request's caller and return the result."""
        trace = well_formed(trace)
        if self._spans is None:
            trace = trace or tracing.traceparent_of(request.headers)
            return await self._run_and_record(tool, arguments, request_id, request, trace)
        with self._spans.tool_call(trace):
            return await self._run_and_record(tool, arguments, request_id, request, self._spans.here())

    async def _run_and_record(
        self, tool: Tool, arguments: dict[str, Any], request_id: object, request: Request, trace: str | None
    ) -> Any:
        assert request.caller is not None
        exchange = request.exchange
        verb = tool.row.name
        outcome = TesseraError.code
        try:
            params = of_tasks(tool.ask(arguments)[0], trace)
            target = self._targets[verb]
            if isinstance(params, Claim):
                result = await self._claim(target, request.caller, params, request_id, exchange)
            else:
                result = await self._run_operation(
                    target, request.caller, params, exchange.wait_for_disconnect, exchange.is_closing
                )
            outcome = outcome_of(result)
            return result
        except TesseraError as error:
            outcome = error.code
            raise
        except ClientDisconnected:
            outcome = GONE
            raise
        except Exception:
            log.exception("MCP tool call failed")
            raise TesseraError from None
        finally:
            self._record_outcome(verb, outcome)
            if self._spans is not None:
                self._spans.record_outcome(verb, outcome)

    async def _claim(
        self, target: RoutedOperation, caller: Caller, params: Claim, request_id: object, exchange: Exchange
    ) -> Any:
        """Run a claim that the client can cancel.

        Cancellation acts like a disconnect: the claim stops waiting, and any lease that it just acquired is
        released.
        """
        cancelled = asyncio.Event()
        in_progress = self._claims[caller.key_id, request_id]
        in_progress.append(cancelled)

        async def wait_for_disconnect() -> None:
            with suppress(ClientDisconnected):
                await until_disconnect(cancelled.wait(), exchange.wait_for_disconnect)

        def is_disconnected() -> bool:
            return exchange.is_closing() or cancelled.is_set()

        try:
            return await self._run_operation(target, caller, params, wait_for_disconnect, is_disconnected)
        except ClientDisconnected:
            if exchange.is_closing() or not cancelled.is_set():
                raise
            return Empty(retry_after_seconds=1)
        finally:
            in_progress.remove(cancelled)
            if not in_progress:
                self._claims.pop((caller.key_id, request_id), None)


class HostPolicy:
    """The `Host` and `Origin` checks that protect the MCP endpoint against DNS rebinding.

    In that attack, a web page makes its own domain resolve to this machine. The browser still sends the
    page's domain in both headers, so the request can be recognised and rejected.
    """

    def __init__(self, settings: Settings) -> None:
        self._bound = settings.host
        self._is_local = is_loopback(settings.host)
        self._names = frozenset({*_LOOPBACK, settings.host, *settings.mcp_hosts})
        self._origins = frozenset(settings.cors_origins)
        self._has_edge = settings.edge_secret is not None

    def check(self, headers: Headers) -> None:
        """Raise `Forbidden` if the request's host or origin is not allowed."""
        host = _host((headers.single(b"host") or b"").decode("latin-1"))
        if not (self._has_edge or self._allows_host(host)):
            raise Forbidden("this host name is not allowed; add it to TESSERA_MCP_HOSTS")
        origin = headers.get(b"origin")
        if origin is not None and not self._allows_origin(origin.decode("latin-1")):
            raise Forbidden("this origin is not allowed; add it to TESSERA_CORS_ORIGINS")

    def _allows_host(self, host: str) -> bool:
        return host in self._names or (self._bound in _WILDCARD_ADDRESSES and _is_address(host))

    def _allows_origin(self, origin: str) -> bool:
        scheme, _, host = origin.partition("://")
        return origin in self._origins or (
            self._is_local and scheme in ("http", "https") and _host(host) in _LOOPBACK
        )


def _host(value: str) -> str:
    """Return the host name from a `Host` header or an origin, without the port."""
    name = value[1:].partition("]")[0] if value.startswith("[") else value.partition(":")[0]
    return name.lower().removesuffix(".")


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
