"""Model Context Protocol messages, for a server that offers only tools.

The server supports two kinds of protocol revision (version). In older revisions, a session starts with an
`initialize` handshake. In stateless revisions, each request names its revision in `_meta`.

Why: docs/decisions/clients-and-workers.md#mcp-without-its-sdk
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final, Literal

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from tessera.core.documents.decoding_errors import lone_surrogate
from tessera.core.names import VERSION
from tessera.core.text.text_decoding import strip_bom

STATELESS: Final = ("2026-07-28",)
HANDSHAKE: Final = ("2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05")  # newest first
REVISIONS: Final = (*STATELESS, *HANDSHAKE)

PARSE_ERROR: Final = -32700
INVALID_REQUEST: Final = -32600
METHOD_NOT_FOUND: Final = -32601
INVALID_PARAMS: Final = -32602
INTERNAL_ERROR: Final = -32603
HEADER_MISMATCH: Final = -32020
UNSUPPORTED_VERSION: Final = -32022

CALL: Final = "tools/call"
CANCELLED: Final = "notifications/cancelled"
LISTEN: Final = "subscriptions/listen"
_META: Final = "io.modelcontextprotocol/"
_VERSION: Final = f"{_META}protocolVersion"
_CAPABILITIES: Final = f"{_META}clientCapabilities"
_LIST_MS: Final = 3_600_000  # how long clients may cache the tool list, which changes only on upgrade

_encode = msgspec.json.Encoder().encode


class Fault(Exception):
    """An error to send as a JSON-RPC response. Its message never echoes the request's values."""

    def __init__(self, code: int, message: str, data: Any = None) -> None:
        super().__init__(message)
        self.code = code
        self.data = data


class Meta(Struct, frozen=True):
    """The `_meta` parameter of a message."""

    version: Any = msgspec.field(name=_VERSION, default=UNSET)
    capabilities: dict[str, Any] | UnsetType = msgspec.field(name=_CAPABILITIES, default=UNSET)
    traceparent: Any = None
    thread: Any = msgspec.field(name="threadId", default=None)  # Codex names the calling conversation


class FormReply(Struct, frozen=True):
    """A client's reply to a form (an elicitation). Clients may decline or cancel without asking the user."""

    action: str
    content: dict[str, Any] | None = None


class Caller(Struct, frozen=True):
    """What a client sends with a tool call, apart from the arguments that its model has chosen."""

    thread: str = ""  # the id of the calling conversation, which only some clients send
    takes_forms: bool = False  # the result may have `forms`
    replies: dict[str, FormReply] = {}  # to the `forms` of an earlier result, if the call is repeated


class Message(Struct, frozen=True):
    """A JSON-RPC request, or a notification if it has no id."""

    jsonrpc: Literal["2.0"]
    method: str
    id: int | str | UnsetType = UNSET
    params: dict[str, Raw] | UnsetType = UNSET

    @property
    def is_request(self) -> bool:
        """True if the message expects a response."""
        return self.id is not UNSET

    def param(self, name: str, kind: Any, default: Any = UNSET) -> Any:
        """Decode a parameter. Raise `Fault` if it has the wrong type, or is missing and has no default."""
        value = UNSET if self.params is UNSET else self.params.get(name, UNSET)
        if value is UNSET:
            if default is UNSET:
                raise Fault(INVALID_PARAMS, f"params.{name} is missing")
            return default
        try:
            return msgspec.json.decode(value, type=kind)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise Fault(INVALID_PARAMS, f"params.{name} has the wrong type") from error

    def meta(self) -> Meta:
        """Return the message's `_meta`, or an empty one."""
        return self.param("_meta", Meta | None, None) or Meta()

    def caller(self) -> Caller:
        """Describe the sender of a tool call. Forms are supported only in the stateless protocol."""
        meta = self.meta()
        thread = meta.thread if isinstance(meta.thread, str) else ""
        modes = (meta.capabilities or {}).get("elicitation")
        if not (self.is_stateless and isinstance(modes, dict) and "form" in modes):
            return Caller(thread)
        return Caller(thread, True, self.param("inputResponses", dict[str, FormReply] | None, None) or {})

    @property
    def cancels(self) -> int | str | None:
        """The id of the request that this message cancels, or None."""
        if self.method != CANCELLED or self.is_request:
            return None
        try:
            return self.param("requestId", int | str)
        except Fault:  # errors in a notification get no response
            return None

    @property
    def is_stateless(self) -> bool:
        """True if the message uses the stateless protocol, in which `_meta` names the protocol revision.

        An `initialize` request is never stateless.
        """
        return self.method != "initialize" and self.meta().version is not UNSET


class Result(Struct, frozen=True):
    """A tool's result: text for the model, and structured content that matches the output schema."""

    text: str | None  # None if there is only structured content
    structured: Any = UNSET
    is_error: bool = False
    further_text: str | None = None  # a second block, for news that is not part of the result
    forms: dict[str, dict[str, Any]] = {}  # to show first; the client then repeats the call with the replies


Call = Callable[[str, dict[str, Any]], Awaitable[Result]]  # takes a tool's name and arguments


def read(body: bytes) -> Message:
    """Parse a JSON-RPC message. Raise `Fault` if it is invalid."""
    try:
        return msgspec.json.decode(strip_bom(body), type=Message)
    except msgspec.ValidationError as error:
        raise Fault(INVALID_REQUEST, "the body must be one JSON-RPC request or notification") from error
    except RecursionError as error:
        raise Fault(PARSE_ERROR, "the body is nested too deeply") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise Fault(PARSE_ERROR, lone_surrogate(error, body) or "the body is not valid JSON") from error


def error(fault: Fault, id: int | str | UnsetType | None = None) -> bytes:
    """Encode a fault as the error response to the request with this id."""
    details = {"code": fault.code, "message": str(fault)}
    if fault.data is not None:
        details["data"] = fault.data
    return _encode({"jsonrpc": "2.0", "id": None if id is UNSET else id, "error": details})


def unsupported(version: str) -> Fault:
    """Return the fault for an unsupported protocol revision."""
    data = {"supported": REVISIONS, "requested": version}
    return Fault(UNSUPPORTED_VERSION, "Unsupported protocol version", data)


def check_stateless(meta: Meta) -> None:
    """Raise `Fault` unless `_meta` gives the protocol version and the client's capabilities.

    Both are required in MCP revisions that have no `initialize` handshake.
    """
    missing = [
        name
        for name, value in ((_VERSION, meta.version), (_CAPABILITIES, meta.capabilities))
        if value is UNSET
    ]
    if missing:
        raise Fault(INVALID_PARAMS, f"params._meta must have {' and '.join(missing)}")
    if not isinstance(meta.version, str):
        raise Fault(INVALID_PARAMS, f"params._meta: the value of {_VERSION} must be a string")


class Server:
    """An MCP server's metadata and request dispatch. `tools` returns the tool list as a JSON array."""

    def __init__(self, name: str, title: str, instructions: str, tools: Callable[[], Raw]) -> None:
        self._info = {"name": name, "title": title, "version": VERSION}
        self._capabilities: dict[str, Any] = {"tools": {"listChanged": False}}
        self._about = {"capabilities": self._capabilities, "instructions": instructions}
        self._tools = tools

    def identify(self, instance: str) -> None:
        """Make Codex start this server with every conversation, and list it under `instance`.

        Codex otherwise reuses an earlier tool list, and starts the server only for the first tool call.
        """
        self._info["description"] = instance
        self._capabilities["experimental"] = {"codex/tool-catalog-cache": {"cacheable": False}}

    async def answer(self, request: Message, call: Call, *, stateless: bool) -> bytes:
        """Return the encoded response to a request.

        Raise `Fault` if the request is invalid. Exceptions from `call`, which runs a tool, propagate.
        """
        result = await (self._stateless(request, call) if stateless else self._handshake(request, call))
        return _encode({"jsonrpc": "2.0", "id": request.id, "result": result})

    async def _handshake(self, request: Message, call: Call) -> dict[str, Any]:
        match request.method:
            case "initialize":
                requested = request.param("protocolVersion", str)
                version = requested if requested in HANDSHAKE else HANDSHAKE[0]
                return {**self._about, "protocolVersion": version, "serverInfo": self._info}
            case "ping":
                return {}
            case "tools/list":
                return self._list(request)
            case "tools/call":
                return await _call_tool(request, call)
        raise Fault(METHOD_NOT_FOUND, "Method not found")

    async def _stateless(self, request: Message, call: Call) -> dict[str, Any]:
        match request.method:
            case "server/discover":
                result = {**self._about, "supportedVersions": REVISIONS, "ttlMs": 0, "cacheScope": "private"}
            case "tools/list":
                result = {**self._list(request), "ttlMs": _LIST_MS, "cacheScope": "public"}
            case "tools/call":
                result = await _call_tool(request, call)
            case _:
                raise Fault(METHOD_NOT_FOUND, "Method not found")
        return {"resultType": "complete", **result, "_meta": {f"{_META}serverInfo": self._info}}

    def _list(self, request: Message) -> dict[str, Any]:
        request.param("cursor", str | None, None)
        return {"tools": self._tools()}


async def _call_tool(request: Message, call: Call) -> dict[str, Any]:
    name = request.param("name", str)
    result = await call(name, request.param("arguments", dict[str, Any] | None, None) or {})
    if result.forms:
        forms = {key: {"method": "elicitation/create", "params": form} for key, form in result.forms.items()}
        return {"resultType": "input_required", "inputRequests": forms}
    texts = (result.text, result.further_text)
    content = [{"type": "text", "text": text} for text in texts if text is not None]
    response: dict[str, Any] = {"content": content, "isError": result.is_error}
    return response if result.structured is UNSET else {**response, "structuredContent": result.structured}
