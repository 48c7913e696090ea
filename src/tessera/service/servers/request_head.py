"""Size limits and HTTP/1.1 validation for the request line and headers.

See RFC 9112, section 3, and RFC 6585, section 5.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from httptools import HttpParserCallbackError, HttpParserError, HttpParserInvalidURLError

from tessera.core.errors import HeadersTooLarge, InvalidRequest, TargetTooLong, TesseraError, UnsupportedMedia
from tessera.core.limits import HEAD_BYTES_MAX, HEADERS_MAX
from tessera.core.loggers import get_logger

TARGET_BYTES_MAX: Final = 52 << 10  # a request's path and query; fits the longest percent-encoded search

log = get_logger("tessera.service")

_HOST: Final = re.compile(rb"(?:[A-Za-z0-9\-._~%!$&'()*+,;=]*|\[[0-9A-Fa-f:.]+\])(?::[0-9]*)?")
_VERSIONS: Final = ("1.1", "1.0")
_BARE: Final = re.compile(rb"(https?://[^/?#]*)(?=$|\?)", re.IGNORECASE)  # an absolute URL without a path


def check(method: bytes, version: str, target: bytes, headers: Sequence[tuple[bytes, bytes]]) -> None:
    """Raise `InvalidRequest` if the request line and headers are not valid HTTP/1.1 or HTTP/1.0.

    Pass the complete headers, with their names in lower case. Error messages never echo the request.
    """
    hosts = [value for name, value in headers if name == b"host"]
    if version not in _VERSIONS:
        raise InvalidRequest("unsupported HTTP version; use HTTP/1.1")
    if len(hosts) > 1:
        raise InvalidRequest("the Host header was sent twice")
    if not hosts and version == "1.1":
        raise InvalidRequest("the Host header is missing; HTTP/1.1 requires it")
    if hosts and not _HOST.fullmatch(hosts[0].strip(b" \t")):
        raise InvalidRequest("the Host header is not a valid host name")
    if codings := [value for name, value in headers if name == b"transfer-encoding"]:
        _check_codings(version, codings)
    if method == b"CONNECT":
        raise InvalidRequest("CONNECT is not supported; this service is not a proxy")
    if b"#" in target:
        raise InvalidRequest("the request target must not contain a fragment (#)")


def _check_codings(version: str, codings: list[bytes]) -> None:
    """Accept only plain chunks. With anything else, a proxy may disagree about where the request ends."""
    if version == "1.0":
        raise InvalidRequest("HTTP/1.0 does not support Transfer-Encoding; send Content-Length")
    if len(codings) > 1:
        raise InvalidRequest("the Transfer-Encoding header was sent twice")
    if codings[0].strip(b" \t").lower() != b"chunked":
        raise UnsupportedMedia("unsupported Transfer-Encoding; only chunked is accepted")


def check_size(target: bytes, headers: Sequence[tuple[bytes, bytes]]) -> None:
    """Raise `HeadersTooLarge` if the request line and headers exceed the size limit."""
    if len(target) + sum(len(name) + len(value) + 4 for name, value in headers) > HEAD_BYTES_MAX:
        raise too_large()


def check_target_size(target: bytes) -> None:
    """Raise `TargetTooLong` if a complete or partial request target exceeds the size limit."""
    if len(target) > TARGET_BYTES_MAX:
        raise TargetTooLong(f"the request target exceeds the limit of {TARGET_BYTES_MAX} bytes")


def too_many() -> HeadersTooLarge:
    """Return the error for a request with too many headers."""
    return HeadersTooLarge(f"the request has more than {HEADERS_MAX} headers")


def too_large() -> HeadersTooLarge:
    """Return the error for a request whose request line and headers together exceed the size limit."""
    return HeadersTooLarge(f"the request line and headers exceed the limit of {HEAD_BYTES_MAX} bytes")


def with_path(target: bytes) -> bytes:
    """Return the request target, adding `/` to an absolute URL that has no path."""
    return target if target.startswith(b"/") else _BARE.sub(rb"\1/", target, count=1)


def without_upgrade(
    method: bytes, version: str, target: bytes, headers: Sequence[tuple[bytes, bytes]]
) -> bytes:
    """Encode a request line and its headers, except `Upgrade`. Pass the header names in lower case."""
    request_line = b"%b %b HTTP/%b" % (method, target, version.encode())
    lines = [b"%b: %b" % (name, value) for name, value in headers if name != b"upgrade"]
    return b"\r\n".join([request_line, *lines, b"\r\n"])


def error_for(error: HttpParserError) -> TesseraError:
    """Convert a parser failure to the error that the client receives, logging unexpected causes."""
    cause = error.__context__ if isinstance(error, HttpParserCallbackError) else error
    if isinstance(cause, TesseraError):
        return cause
    if isinstance(cause, HttpParserInvalidURLError):
        return InvalidRequest("the request target is not a valid path or URL")
    if isinstance(cause, HttpParserError):
        return InvalidRequest(f"malformed HTTP request: {str(cause)[:1].lower()}{str(cause)[1:]}")
    log.error("unexpected error while parsing a request", exc_info=cause)
    return TesseraError()
