"""Serve Tessera's tools with the official MCP SDK, on stdio, on a socket or over HTTP.

The SDK is slow to import, so this is the only module that imports it. Import it only to serve a client.

Why: docs/decisions/libraries.md#mcp
"""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any

import anyio
import msgspec
from mcp import MCPError, types
from mcp.server import Server, ServerRequestContext
from mcp.server.caching import CacheHint
from mcp.server.stdio import stdio_server
from mcp.server.streamable_http_manager import StreamableHTTPSessionManager
from mcp.types.version import MODERN_PROTOCOL_VERSIONS

from tessera.core.loggers import get_logger
from tessera.core.system.asyncio_waits import cancel_all
from tessera.mcp import message_limits
from tessera.mcp.declarations import LIST_CACHE_MS, Caller, FormReply, Offer, Result, UnknownTool

log = get_logger("tessera.mcp")
logging.getLogger("mcp.server.streamable_http").setLevel(logging.WARNING)  # these two log every request
logging.getLogger("mcp.server.streamable_http_manager").setLevel(logging.WARNING)


class ToolServer(Server[Any]):
    """An MCP server that offers only tools."""

    def __init__(self, offer: Offer) -> None:
        super().__init__(
            **offer.info(),
            instructions=offer.instructions,
            cache_hints={"tools/list": CacheHint(ttl_ms=LIST_CACHE_MS, scope="public")},
            get_tool_input_schema=lambda _: None,  # no argument is repeated in a header
            on_list_tools=self._list_tools,
            on_call_tool=self._call_tool,
        )
        self.middleware.clear()  # the service records its own spans
        self._offer = offer

    def get_capabilities(self, *_: Any, **__: Any) -> types.ServerCapabilities:
        """Return the capabilities, for both `initialize` and `server/discover`."""
        return types.ServerCapabilities.model_validate(self._offer.capabilities())

    async def serve(self, lines: Any, output: Any) -> None:
        """Serve one client until its `lines` of text end. `output` has the coroutines `write` and `flush`."""
        messages: Any = _valid_messages(lines, output)
        async with stdio_server(messages, output) as (requests, responses):
            await self.run(requests, responses, self.create_initialization_options())

    async def post(self, headers: list[tuple[bytes, bytes]], body: bytes) -> tuple[int, bytes]:
        """Handle one Streamable HTTP request without a session, and return its status and JSON body."""
        received: asyncio.Queue[Any] = asyncio.Queue()
        received.put_nowait({"type": "http.request", "body": body})
        sent: asyncio.Queue[Any] = asyncio.Queue()
        manager = StreamableHTTPSessionManager(
            self, json_response=True, stateless=True, max_request_body_size=sys.maxsize
        )
        async with manager.run():
            scope = {"type": "http", "method": "POST", "path": "/", "headers": headers}
            await manager.handle_request(scope, received.get, sent.put)
        return sent.get_nowait()["status"], sent.get_nowait()["body"]

    async def _list_tools(self, *_: object) -> types.ListToolsResult:
        return types.ListToolsResult.model_validate({"tools": self._offer.tools()})

    async def _call_tool(
        self, context: ServerRequestContext[Any], params: types.CallToolRequestParams
    ) -> types.CallToolResult | types.InputRequiredResult:
        # AnyIO cancels every `await` in a cancelled task, so a claim could not release its lease in this one.
        running = asyncio.ensure_future(
            self._offer.call(_caller(context, params), params.name, params.arguments or {})
        )
        try:
            return _to_sdk(await asyncio.shield(running))
        except UnknownTool as error:
            raise MCPError(types.INVALID_PARAMS, str(error)) from None
        except Exception:  # the SDK would send the exception's message
            log.exception("a tool failed")
            raise MCPError(types.INTERNAL_ERROR, "the tool failed; see the server's log") from None
        finally:
            with anyio.CancelScope(shield=True):
                await cancel_all([running])


async def _valid_messages(lines: AsyncIterator[str], output: Any) -> AsyncIterator[str]:
    """Yield the lines that the SDK can parse, and respond to the others, which it would drop silently."""
    async for line in lines:
        if not line.strip():
            continue
        if refusal := message_limits.refusal(line.encode()) or _refusal_of_invalid(line):
            await output.write(json.dumps(refusal) + "\n")
            await output.flush()
        else:
            yield line


def _refusal_of_invalid(line: str) -> dict[str, Any] | None:
    """Return the error response to an invalid message, with its id if that can be read, or else None."""
    with suppress(ValueError):
        types.jsonrpc_message_adapter.validate_json(line, by_name=False)
        return None
    code = types.INVALID_REQUEST
    problem = "expected one JSON-RPC message in valid Unicode"
    request_id: int | str | None = None
    try:
        match json.loads(line):  # unlike the SDK's parser, this one accepts half of a surrogate pair
            case {"method": _, "id": int() | str() as request_id}:
                pass
    except (ValueError, RecursionError):
        code = types.PARSE_ERROR
        problem = "the message is not valid JSON"
    return {"jsonrpc": "2.0", "id": request_id, "error": {"code": code, "message": problem}}


def _caller(context: ServerRequestContext[Any], params: types.CallToolRequestParams) -> Caller:
    """Describe the sender of a tool call. Forms need a protocol revision in which calls are repeated."""
    meta: dict[str, Any] = {
        name: value for name, value in (context.meta or {}).items() if isinstance(value, str)
    }
    capabilities = context.session.client_capabilities
    modes = capabilities.elicitation if capabilities else None
    # A client that declares elicitation without any mode has forms.
    has_forms = modes is not None and (modes.form is not None or modes.url is None)
    takes_forms = context.protocol_version in MODERN_PROTOCOL_VERSIONS and has_forms
    replies = {
        key: FormReply(reply.action, reply.content)
        for key, reply in (params.input_responses or {}).items()
        if takes_forms and isinstance(reply, types.ElicitResult)
    }
    return Caller(meta.get("threadId", ""), takes_forms, replies, meta.get("traceparent"))


def _to_sdk(result: Result) -> types.CallToolResult | types.InputRequiredResult:
    if result.forms:
        forms = {key: {"method": "elicitation/create", "params": form} for key, form in result.forms.items()}
        return types.InputRequiredResult.model_validate({"inputRequests": forms})
    texts = (result.text, result.further_text)
    return types.CallToolResult(
        content=[types.TextContent(text=text) for text in texts if text is not None],
        structured_content=msgspec.json.decode(msgspec.json.encode(result.structured or None)),
        is_error=result.is_error,
    )
