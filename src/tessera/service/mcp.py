"""`/mcp`: the tools over Streamable HTTP. Each POST holds one message and stands alone; its answer is one
JSON document. Keys and limits are those of the whole service.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from tessera.access.grants import Caller
from tessera.core.errors import Forbidden, InvalidRequest, MethodNotAllowed, NotFound, TesseraError
from tessera.core.settings import Settings
from tessera.mcp import protocol, tool_server
from tessera.mcp.protocol import Fault, Message, Result
from tessera.service import mcp_headers
from tessera.service.answers import JSON, NO_STORE, NOSNIFF, Answer
from tessera.service.builtin_routes import MCP, MCP_SHORT
from tessera.service.mcp_calls import Calls, CarryOut, Refused
from tessera.service.request_parsing import Headers, refuse_key_in_query, refuse_other_types
from tessera.service.routes import Routes

if TYPE_CHECKING:
    from tessera.mcp.tool_catalog import Tool  # loaded when a tool is first called

PATHS: Final = {MCP: MCP, f"{MCP}/": MCP, MCP_SHORT: MCP_SHORT}  # and the route that each belongs to
ALLOW: Final = "POST, OPTIONS"

_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_EVERY_ADDRESS: Final = frozenset({"0.0.0.0", "::"})  # noqa: S104 - compared with, not bound to
_ACCEPT: Final = ("*/*", "application/*", "application/json")


class Strangers:
    """Which hosts and origins are let in. A page of elsewhere that has its own name point to this machine
    comes with that name as its host, and with its own origin.
    """

    def __init__(self, settings: Settings) -> None:
        self._bound = settings.host
        self._is_local = settings.host in _LOOPBACK or settings.host.startswith("127.")
        self._names = frozenset({*_LOOPBACK, settings.host, *settings.mcp_hosts})
        self._origins = frozenset(settings.cors_origins)
        self._has_edge = settings.edge_secret is not None

    def refuse(self, headers: Headers) -> None:
        """Refuse a request that is meant for another host, or comes from a page of another origin."""
        host = _host((headers.last(b"host") or b"").decode("latin-1"))
        if not (self._has_edge or self._knows(host)):
            raise Forbidden("this service is not called that: TESSERA_MCP_HOSTS lists its names")
        origin = headers.get(b"origin")
        if origin is not None and not self._lets_in(origin.decode("latin-1")):
            raise Forbidden("pages of this origin are not let in: TESSERA_CORS_ORIGINS lists those that are")

    def _knows(self, host: str) -> bool:
        return host in self._names or (self._bound in _EVERY_ADDRESS and _is_address(host))

    def _lets_in(self, origin: str) -> bool:
        scheme, _, host = origin.partition("://")
        return origin in self._origins or (
            self._is_local and scheme in ("http", "https") and _host(host) in _LOOPBACK
        )


class Mcp:
    """The endpoint."""

    def __init__(
        self,
        routes: Routes,
        settings: Settings,
        holder: Callable[[Any], Awaitable[Caller]],
        body: Callable[[Any], Awaitable[bytes]],
        carry_out: CarryOut,
        came: Callable[[str, str], None],
        spans: Any = None,
    ) -> None:
        self._calls = Calls(routes, carry_out, came, spans)
        self._holder = holder
        self._body = body
        wide = settings.mcp_tools == "all"
        self._forms = {path: tool_server.form(wide=wide, short=path == MCP_SHORT) for path in PATHS.values()}
        self._strangers = Strangers(settings)

    async def post(self, request: Any) -> Answer:
        """What a request of the service is answered. Raises `Gone` when the client hung up meanwhile."""
        if request.method != "POST":
            raise MethodNotAllowed(allow=ALLOW)
        refuse_key_in_query(request.query)
        headers: Headers = request.headers
        request.caller = await self._holder(request)
        self._strangers.refuse(headers)
        refuse_other_types(headers.get(b"content-type"))
        _refuse_takers_of_else(headers.get(b"accept"))
        body = await self._body(request)
        try:
            message = protocol.read(body)
        except Fault as fault:
            return _answer(HTTPStatus.BAD_REQUEST, protocol.error(fault), InvalidRequest.code)
        stateless = mcp_headers.is_stateless(headers)
        try:
            mcp_headers.check(message, headers)
            if message.is_request:
                return await self._answered(message, request, stateless=stateless)
            if (cancelled := message.cancels) is not None:
                self._calls.cancel(request.caller, cancelled)
            return _answer(HTTPStatus.ACCEPTED, b"")
        except Fault as fault:
            status = mcp_headers.status_of(fault, message, stateless=stateless)
            code = NotFound.code if status == HTTPStatus.NOT_FOUND else InvalidRequest.code
            return _answer(status, protocol.error(fault, message.id), code)
        except Refused as refused:
            raise refused.refusal from None

    async def _answered(self, message: Message, request: Any, *, stateless: bool) -> Answer:
        """The answer to a request."""
        form = self._forms[request.route]
        codes: list[str] = []  # of refusals, for the log

        async def carry(tool: Tool, arguments: dict[str, Any]) -> Any:
            try:
                return await self._calls.carry(tool, arguments, message, request)
            except TesseraError as refusal:
                codes.append(refusal.code)
                raise

        async def call(name: str, arguments: dict[str, Any]) -> Result:
            return await tool_server.call(form, name, arguments, carry)

        document = await tool_server.server(form).answer(message, call, stateless=stateless)
        return _answer(HTTPStatus.OK, document, codes[0] if codes else None)


def _answer(status: int, document: bytes, code: str | None = None) -> Answer:
    return Answer(status, [JSON, NO_STORE, NOSNIFF], document, code)


def _refuse_takers_of_else(accept: bytes | None) -> None:
    """Refuse a client that takes no JSON."""
    if accept is None:
        return
    kinds = (one.partition(";")[0].strip().lower() for one in accept.decode("latin-1").split(","))
    if not any(kind in _ACCEPT for kind in kinds):
        raise InvalidRequest("answers are JSON: send accept: application/json, text/event-stream")


def _host(value: str) -> str:
    """The name in a `Host` header or an origin, without its port."""
    name = value[1:].partition("]")[0] if value.startswith("[") else value.partition(":")[0]
    return name.lower().removesuffix(".")


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
