"""The `/mcp` endpoint, which serves MCP tools over Streamable HTTP.

Each POST is independent, carries one message and gets one JSON response. API keys and limits are the same as
for the rest of the service.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from tessera.core.errors import Forbidden, InvalidRequest, MethodNotAllowed, NotFound, TesseraError
from tessera.core.network.proxies import is_loopback
from tessera.core.settings import Settings
from tessera.features.access.grants import Caller
from tessera.mcp import protocol, tool_server
from tessera.mcp.protocol import Fault, Message
from tessera.service.http.builtin_routes import MCP, MCP_SHORT
from tessera.service.http.request_parsing import Headers, check_content_type, check_no_key_in_query
from tessera.service.http.responses import PLAIN, Response
from tessera.service.mcp_endpoint import mcp_headers
from tessera.service.mcp_endpoint.mcp_calls import AuthenticationFailed, Calls

if TYPE_CHECKING:
    from tessera.mcp.tool_catalog import Tool  # imported lazily, on the first tool call

PATHS: Final = {MCP: MCP, f"{MCP}/": MCP, MCP_SHORT: MCP_SHORT}  # request path -> route
ALLOW: Final = "POST, OPTIONS"

_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_WILDCARD_ADDRESSES: Final = frozenset({"0.0.0.0", "::"})  # noqa: S104 - only compared, never bound
_ACCEPT: Final = ("*/*", "application/*", "application/json")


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


class Mcp:
    """The HTTP handler for the MCP endpoints."""

    def __init__(
        self,
        calls: Calls,
        settings: Settings,
        authenticate: Callable[[Any], Awaitable[Caller]],
        body: Callable[[Any], Awaitable[bytes]],
    ) -> None:
        self._calls = calls
        self._authenticate = authenticate
        self._body = body
        wide = settings.mcp_tools == "all"
        self._forms = {path: tool_server.form(wide=wide, short=path == MCP_SHORT) for path in PATHS.values()}
        self._host_policy = HostPolicy(settings)

    async def post(self, request: Any) -> Response:
        """Handle one POST. Raise `ClientDisconnected` if the client disconnects."""
        if request.method != "POST":
            raise MethodNotAllowed(allow=ALLOW)
        check_no_key_in_query(request.query)
        headers: Headers = request.headers
        request.caller = await self._authenticate(request)
        self._host_policy.check(headers)
        check_content_type(headers.get(b"content-type"))
        _check_accept(headers.get(b"accept"))
        body = await self._body(request)
        try:
            message = protocol.read(body)
        except Fault as fault:
            return _json_response(HTTPStatus.BAD_REQUEST, protocol.error(fault), InvalidRequest.code)
        stateless = mcp_headers.is_stateless(headers)
        try:
            mcp_headers.check(message, headers)
            if message.is_request:
                return await self._handle_request(message, request, stateless=stateless)
            cancelled = message.cancels
            if cancelled is not None:
                self._calls.cancel(request.caller, cancelled)
            return _json_response(HTTPStatus.ACCEPTED, b"")
        except Fault as fault:
            status = mcp_headers.status_of(fault, message, stateless=stateless)
            code = NotFound.code if status == HTTPStatus.NOT_FOUND else InvalidRequest.code
            return _json_response(status, protocol.error(fault, message.id), code)
        except AuthenticationFailed as failure:
            raise failure.error from None

    async def _handle_request(self, message: Message, request: Any, *, stateless: bool) -> Response:
        """Run a JSON-RPC request and return the response."""
        form = self._forms[request.route]
        codes: list[str] = []  # error codes, for the request log

        async def run_tool(tool: Tool, arguments: dict[str, Any]) -> Any:
            from tessera.mcp import late_calls  # imported lazily, like the tools

            execute = partial(self._calls.run_tool, message=message, request=request)
            try:
                return await late_calls.run(execute, tool, arguments)
            except TesseraError as error:
                codes.append(error.code)
                raise

        call = partial(tool_server.call, form, execute=run_tool)

        document = await tool_server.server(form).answer(message, call, stateless=stateless)
        return _json_response(HTTPStatus.OK, document, codes[0] if codes else None)


def _json_response(status: int, document: bytes, code: str | None = None) -> Response:
    return Response(status, PLAIN, document, code)


def _check_accept(accept: bytes | None) -> None:
    """Raise `InvalidRequest` if the `Accept` header excludes JSON."""
    if accept is None:
        return
    kinds = (item.partition(";")[0].strip().lower() for item in accept.decode("latin-1").split(","))
    if not any(kind in _ACCEPT for kind in kinds):
        raise InvalidRequest(
            "the Accept header does not allow JSON; send Accept: application/json, text/event-stream"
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
