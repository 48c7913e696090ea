"""Validation of MCP request headers against the JSON-RPC message.

The headers carry the protocol revision and, since revision 2026-07-28, the method and the tool name.
"""

from __future__ import annotations

import base64
from binascii import Error
from http import HTTPStatus
from typing import Final

from tessera.mcp.protocol import (
    HANDSHAKE,
    HEADER_MISMATCH,
    LISTEN,
    METHOD_NOT_FOUND,
    STATELESS,
    Fault,
    Message,
    check_stateless,
    unsupported,
)
from tessera.service.http.request_parsing import Headers

_VERSION: Final = b"mcp-protocol-version"
_METHOD: Final = b"mcp-method"
_NAME: Final = b"mcp-name"
_ENCODED: Final = ("=?base64?", "?=")  # wraps a name that is not plain ASCII
_NAMED: Final = {"tools/call": "name", "prompts/get": "name", "resources/read": "uri"}


def is_stateless(headers: Headers) -> bool:
    """Return True if the request uses an MCP revision that has no initialization handshake.

    Returns False if the protocol version header is missing.
    """
    version = _text(headers, _VERSION)
    return version is not None and version not in HANDSHAKE


def check(message: Message, headers: Headers) -> None:
    """Raise `Fault` if an MCP request's version is unsupported or its headers contradict its body.

    Subscription requests are rejected too, because this server does not stream responses.
    """
    if message.method == LISTEN and message.is_request:
        raise Fault(
            METHOD_NOT_FOUND,
            "this server does not support subscriptions to change notifications; its tools never change",
        )
    version = _text(headers, _VERSION)
    if not message.is_request:
        if version is not None and version not in (*HANDSHAKE, *STATELESS):
            raise unsupported(version)
        return
    meta = message.meta()
    if is_stateless(headers):
        check_stateless(meta)
        _check_same(version, meta.version, _VERSION)
        _check_same(_text(headers, _METHOD), message.method, _METHOD)
        field = _NAMED.get(message.method)
        if field and (name := message.param(field, str, None)) is not None:
            _check_same(_decoded(_text(headers, _NAME)), name, _NAME)
        if version not in STATELESS:
            raise unsupported(str(version))
    elif version is not None and isinstance(meta.version, str):
        _check_same(version, meta.version, _VERSION)


def status_of(fault: Fault, message: Message, *, stateless: bool) -> int:
    """Return the HTTP status for an MCP protocol error.

    Set `stateless` for the newer MCP revisions, which have no initialization handshake and report errors with
    status 400 or 404. Older revisions report most errors with status 200.
    """
    if not (stateless or fault.code == HEADER_MISMATCH or message.method == LISTEN):
        return HTTPStatus.OK
    return HTTPStatus.NOT_FOUND if fault.code == METHOD_NOT_FOUND else HTTPStatus.BAD_REQUEST


def _text(headers: Headers, name: bytes) -> str | None:
    value = headers.get(name)
    return None if value is None else value.decode("latin-1")


def _check_same(actual: str | None, expected: object, header: bytes) -> None:
    if actual != expected:
        raise Fault(
            HEADER_MISMATCH,
            f"the {header.decode()} header is missing or does not match the JSON-RPC body",
        )


def _decoded(value: str | None) -> str | None:
    """Decode a header value that may be wrapped in Base64. Return None if it is malformed."""
    before, after = _ENCODED
    if value is None or not (value.startswith(before) and value.endswith(after)):
        return value
    payload = value.removeprefix(before).removesuffix(after)
    try:
        return base64.b64decode(payload, validate=True).decode()
    except (Error, UnicodeDecodeError):
        return None
