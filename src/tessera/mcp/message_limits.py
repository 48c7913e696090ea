"""Refuse an MCP message that is too large, or whose numbers would change, before the SDK decodes it.

The refusal names the limit, and has the request's id, so that the caller does not wait until its timeout.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, BinaryIO, Final

import msgspec

from tessera.core.documents.exact_numbers import exact_float
from tessera.core.documents.json_size import JSON_BODY_BYTES_MAX, check_container_count, is_deeper
from tessera.core.errors import InvalidRequest

LEVELS_MAX: Final = 200  # the SDK's own limit
_INVALID_REQUEST: Final = -32600
_END_BYTES: Final = 4 << 10  # at each end of a message, where its id is looked for
_ID: Final = rb'"id"\s*:\s*(-?[0-9]{1,100}|"(?:[^"\\]|\\.)*")'
_SIMPLE_FIELD: Final = rb'"\w+"\s*:\s*"[^"\\]*"'
_ID_BEFORE_PARAMS: Final = rb"\A\s*\{(?:\s*%b\s*,)*\s*%b\s*," % (_SIMPLE_FIELD, _ID)
_ID_AFTER_PARAMS: Final = rb",\s*%b(?:\s*,\s*%b)*\s*\}\s*\Z" % (_ID, _SIMPLE_FIELD)


class _Params(msgspec.Struct):
    arguments: Any = None


class _Call(msgspec.Struct):
    """The part of a message whose numbers are the user's. Decoding skips the rest."""

    params: _Params | None = None


_decode_exactly: Final = msgspec.json.Decoder(_Call, float_hook=exact_float).decode


def refusal(message: bytes) -> dict[str, Any] | None:
    """Return the error response to a message that exceeds a limit, or None for any other message."""
    try:
        _check(message)
    except InvalidRequest as error:
        problem = {"code": _INVALID_REQUEST, "message": error.detail}
        return {"jsonrpc": "2.0", "id": _request_id(message), "error": problem}
    return None


def bounded_lines(stream: BinaryIO) -> Iterator[bytes]:
    """Yield the lines of a stream. One that is too long loses its middle, and is still too long."""
    while line := stream.readline(JSON_BODY_BYTES_MAX + _END_BYTES):
        end = b""
        piece = line
        while piece and not piece.endswith(b"\n"):
            piece = stream.readline(JSON_BODY_BYTES_MAX)
            end = (end + piece)[-_END_BYTES:]
        yield line + end


def _check(message: bytes) -> None:
    if len(message.rstrip(b"\r\n")) > JSON_BODY_BYTES_MAX:
        raise InvalidRequest(
            f"the message exceeds the limit of {JSON_BODY_BYTES_MAX >> 20} MiB; split the request"
        )
    check_container_count(message)
    if is_deeper(message, LEVELS_MAX):
        raise InvalidRequest(f"the message is nested more than {LEVELS_MAX} levels deep; flatten its values")
    try:
        _decode_exactly(message)
    except ValueError as error:  # the caller reports any other invalid message
        if "out of range" in str(error):
            raise InvalidRequest("an integer exceeds 2^53 - 1: send it as a string") from error


def _request_id(message: bytes) -> object:
    """Return the id of a message that cannot be decoded whole, or None."""
    match = re.search(_ID_BEFORE_PARAMS, message[:_END_BYTES]) or re.search(
        _ID_AFTER_PARAMS, message[-_END_BYTES:]
    )
    with suppress(ValueError):
        return msgspec.json.decode(match[1]) if match else None
    return None
