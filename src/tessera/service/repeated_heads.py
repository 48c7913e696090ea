"""Heads that a client has sent before. From one request to the next most clients change three headers alone:
the body's length, the idempotency key and the trace. What was found out about the rest holds for the same
bytes again, so neither the HTTP parser nor the checks of headers see them twice. A worker's claims have the
same body, too, which is then decoded once.

Why: docs/decisions/service.md#small-requests-take-a-fast-path
"""

from __future__ import annotations

import re
from collections import deque
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import structs

from tessera.access.key_lookup import digest
from tessera.core.models import Model
from tessera.core.trace_context import well_formed
from tessera.queue.models import Claim
from tessera.queue.task_traces import of_tasks
from tessera.service.fast_path import EXPRESS_BODY_BYTES_MAX, FastPath, FastRequest
from tessera.service.key_cache import secret_of
from tessera.service.request_parsing import Headers
from tessera.service.routes import Target

# Whatever is written in another way stays among the bytes that have to be the same.
_VALUE: Final = re.compile(rb"[!-~]{1,255}")
_CHANGING: Final = re.compile(
    rb"\r\n(content-length|idempotency-key|traceparent): (%b)(?=\r\n[^ \t])" % _VALUE.pattern, re.IGNORECASE
)
_LENGTH: Final = b"content-length"
_KEY: Final = b"idempotency-key"
_KEY_FIELD: Final = "idempotency_key"
_TRACE: Final = b"traceparent"
_HEADS_MAX: Final = 16  # of one connection: a client has a few paths, and proxies may add what always differs
_KEPT_BODY_BYTES_MAX: Final = 256
_END: Final = b"\r\n\r\n"
_DECODING_ERRORS: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)


class SeenHead:
    """A request's line and headers, with gaps for the values that change, and what is known of them."""

    __slots__ = (
        "_ask", "_beginning", "_body", "_decode", "_gaps", "_names", "_secret", "_takes_key", "headers",
        "key_sha256", "target",
    )  # fmt: skip

    def __init__(self, head: bytes, gaps: list[re.Match[bytes]], target: Target, lasting: Headers) -> None:
        starts = [*(gap.start(2) for gap in gaps), len(head)]
        self._beginning = head[: starts[0]]
        # Each gap's header, and the bytes from there to the next gap.
        self._gaps = [
            (gap[1].lower(), head[gap.end() : end]) for gap, end in zip(gaps, starts[1:], strict=True)
        ]
        self.target, self.headers = target, lasting
        secret = secret_of(lasting)
        self._secret, self.key_sha256 = secret.encode("latin-1"), digest(secret)
        self._decode, self._names = _decoder(target.row.ask).decode, _names(target.row.ask).findall
        self._takes_key = target.row.header is not None
        self._body: bytes | None = None  # the last one, if it was short,
        self._ask: Model | None = None  # and what it asks

    def ask_in(self, data: bytes) -> Model | None:
        """What these bytes ask, if they are one whole request with this head and nothing in it is unusual."""
        if not data.startswith(self._beginning):
            return None
        given, start = {}, len(self._beginning)
        for name, following in self._gaps:
            end = data.find(b"\r", start)
            if not data.startswith(following, end):
                return None
            given[name], start = data[start:end], end + len(following)
        body = data[start:]
        if given[_LENGTH] != b"%d" % len(body):
            return None
        ask = self._ask if body == self._body else self._decoded(body)
        if ask is None:
            return None
        if (key := given.get(_KEY)) is not None:
            if not _VALUE.fullmatch(key) or key.find(self._secret) >= 0:
                return None
            if self._takes_key:
                ask = structs.replace(ask, **{_KEY_FIELD: key.decode()})
        if (trace := given.get(_TRACE)) is not None:
            return of_tasks(ask, well_formed(trace.decode())) if _VALUE.fullmatch(trace) else None
        return ask

    def _decoded(self, body: bytes) -> Model | None:
        """What a usual body asks, by the rules of `request_parsing`; None of any other."""
        find = body.find  # `in` first tries to take bytes for a number, which costs more than the search
        if (
            len(body) > EXPRESS_BODY_BYTES_MAX
            or find(self._secret) >= 0
            or find(b"\\u") >= 0
            or find(b"\xef") >= 0
        ):
            return None
        names = self._names(body)
        if len(names) != len(set(names)):
            return None
        try:
            ask = self._decode(body)
        except _DECODING_ERRORS:
            return None
        if (self._takes_key and getattr(ask, _KEY_FIELD) is not None) or (
            isinstance(ask, Claim) and ask.wait_seconds
        ):
            return None
        if len(body) <= _KEPT_BODY_BYTES_MAX:
            self._body, self._ask = body, ask
        return ask


class RepeatedHeads:
    """The heads of one connection's requests that took the fast path."""

    __slots__ = ("_fast_path", "_seen", "unknown")

    def __init__(self, fast_path: FastPath) -> None:
        self._fast_path = fast_path
        self._seen: deque[SeenHead] = deque(maxlen=_HEADS_MAX)
        self.unknown: bytes | None = None  # what fitted no head, until the parser has read it

    def request(self, data: bytes, client: Any) -> FastRequest | None:
        """The request that these bytes are, if they are one whole request with a head that was seen before
        and nothing about it is unusual. Call it between two requests.
        """
        for seen in self._seen:
            if (ask := seen.ask_in(data)) is not None:
                if (caller := self._fast_path.keys.of_hash(seen.key_sha256)) is None:
                    return None
                request = FastRequest(self._fast_path, seen.target, seen.headers, client)
                request.caller, request.ask = caller, ask
                return request
        self.unknown = data
        return None

    def learn(self, request: FastRequest) -> None:
        """A request has gone through all checks, and takes the fast path. Its head is kept if the bytes that
        were unknown are this request and no more.
        """
        data, self.unknown = self.unknown, None
        if data is None or request.target.row.header not in (None, _KEY_FIELD):
            return
        head = data[: data.find(_END) + len(_END)]
        gaps = list(_CHANGING.finditer(head))
        names = {gap[1].lower() for gap in gaps}
        lasting = {name: value for name, value in request.headers.items() if name not in names}
        is_written_otherwise = not lasting.keys().isdisjoint((_LENGTH, _KEY, _TRACE))
        if _LENGTH in names and len(names) == len(gaps) and not is_written_otherwise:
            seen = SeenHead(head, gaps, request.target, Headers.of(lasting))
            if seen.ask_in(data) == request.ask:
                self._seen.appendleft(seen)


@cache
def _decoder(model: type[Model]) -> msgspec.json.Decoder[Model]:
    return msgspec.json.Decoder(model)


@cache
def _names(model: type[Model]) -> re.Pattern[bytes]:
    """The fields' names in a body, wherever they stand in it."""
    return re.compile(b'"(?:%b)"' % "|".join(model.__struct_fields__).encode())
