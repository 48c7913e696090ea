"""A per-connection cache that lets repeated requests skip HTTP parsing.

The cache holds request heads. A head is the request line and the headers. Most clients change only three
headers between requests: `Content-Length`, `Idempotency-Key` and `traceparent`. If all other bytes match a
head that was already validated, the parser and the header checks are skipped. A repeated short body, such as
a worker's claim, is also decoded only once. To measure the gain, run `python -m benchmarks.repeated_heads`.

Why: docs/decisions/service.md#small-requests-take-a-fast-path
"""

from __future__ import annotations

import re
from collections import deque
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import structs

from tessera.core.models import Model
from tessera.core.trace_context import well_formed
from tessera.features.access.key_lookup import digest
from tessera.features.queue.models import SubmitAndClaim
from tessera.features.queue.task_traces import of_tasks
from tessera.service.claim_withdrawal import is_wait_or_withdrawal
from tessera.service.fast_path import FAST_PATH_BODY_BYTES_MAX, FastPath, FastRequest
from tessera.service.key_cache import bearer_token
from tessera.service.request_parsing import Headers
from tessera.service.routes import RoutedOperation

# A header in any other format is treated as part of the fixed bytes, which must match exactly.
_VALUE: Final = re.compile(rb"[!-~]{1,255}")
_CHANGING: Final = re.compile(
    rb"\r\n(content-length|idempotency-key|traceparent): (%b)(?=\r\n[^ \t])" % _VALUE.pattern, re.IGNORECASE
)
_LENGTH: Final = b"content-length"
_KEY: Final = b"idempotency-key"
_KEY_FIELD: Final = "idempotency_key"
_TRACE: Final = b"traceparent"
_HEADS_MAX: Final = 16  # per connection; clients use few paths, but a proxy may make every head unique
_KEPT_BODY_BYTES_MAX: Final = 256
_END: Final = b"\r\n\r\n"
_DECODING_ERRORS: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)


class CachedHead:
    """The request line and headers of a valid request, cached to recognize similar requests quickly.

    A later request matches if it differs only in values that are expected to change, such as
    `Content-Length`.
    """

    __slots__ = (
        "_body", "_decode", "_gaps", "_names", "_params", "_prefix", "_secret", "_takes_key", "headers",
        "key_sha256", "target",
    )  # fmt: skip

    def __init__(
        self, head: bytes, gaps: list[re.Match[bytes]], target: RoutedOperation, fixed_headers: Headers
    ) -> None:
        starts = [*(gap.start(2) for gap in gaps), len(head)]
        self._prefix = head[: starts[0]]
        # For each gap, the header's name and the fixed bytes up to the next gap.
        self._gaps = [
            (gap[1].lower(), head[gap.end() : end]) for gap, end in zip(gaps, starts[1:], strict=True)
        ]
        self.target, self.headers = target, fixed_headers
        secret = bearer_token(fixed_headers)
        self._secret, self.key_sha256 = secret.encode("latin-1"), digest(secret)
        self._decode, self._names = _decoder(target.row.ask).decode, _names(target.row.ask).findall
        self._takes_key = target.row.header is not None
        self._body: bytes | None = None  # the latest short body
        self._params: Model | None = None  # the decoded form of `_body`

    def match(self, data: bytes) -> Model | None:
        """Decode the request in `data`, if its request line and headers match the cached ones.

        Returns the operation's parameters. Returns None if `data` differs, is not exactly one request, or
        needs the full validation in `request_parsing`.
        """
        if not data.startswith(self._prefix):
            return None
        values, start = {}, len(self._prefix)
        for name, following in self._gaps:
            end = data.find(b"\r", start)
            if not data.startswith(following, end):
                return None
            values[name], start = data[start:end], end + len(following)
        body = data[start:]
        if values[_LENGTH] != b"%d" % len(body):
            return None
        params = self._params if body == self._body else self._decoded(body)
        if params is None:
            return None
        if (key := values.get(_KEY)) is not None:
            if not _VALUE.fullmatch(key) or key.find(self._secret) >= 0:
                return None
            if self._takes_key:
                params = structs.replace(params, **{_KEY_FIELD: key.decode()})
        if (trace := values.get(_TRACE)) is not None:
            return of_tasks(params, well_formed(trace.decode())) if _VALUE.fullmatch(trace) else None
        return params

    def _decoded(self, body: bytes) -> Model | None:
        """Decode a JSON body with only quick checks.

        Returns None if the body is invalid or unusual (for example, too large or with Unicode escapes). The
        request then goes through the regular validation in `request_parsing`.
        """
        find = body.find  # faster than `in`, which first tries to convert its operand to an integer
        if (
            len(body) > FAST_PATH_BODY_BYTES_MAX
            or find(self._secret) >= 0
            or find(b"\\u") >= 0
            or find(b"\xef") >= 0
        ):
            return None
        names = self._names(body)
        try:
            params = self._decode(body)
        except _DECODING_ERRORS:
            return None
        if len(names) - len(set(names)) != _expected_repeats(params):  # a field may be duplicated
            return None
        if (self._takes_key and getattr(params, _KEY_FIELD) is not None) or is_wait_or_withdrawal(params):
            return None
        if len(body) <= _KEPT_BODY_BYTES_MAX:
            self._body, self._params = body, params
        return params


class RepeatedHeads:
    """One connection's cache of validated request headers, so that repeats can skip parsing."""

    __slots__ = ("_cached", "_fast_path", "unknown")

    def __init__(self, fast_path: FastPath) -> None:
        self._fast_path = fast_path
        self._cached: deque[CachedHead] = deque(maxlen=_HEADS_MAX)
        self.unknown: bytes | None = None  # the bytes that matched no head, kept until they are parsed

    def request(self, data: bytes, client: Any) -> FastRequest | None:
        """Build a request from `data` without the HTTP parser, if its headers match an earlier request's.

        Returns None if there is no match, or if `data` is not exactly one complete request. On None, fall
        back to the parser. Do not call this while the parser is partway through another request.
        """
        for cached in self._cached:
            if (params := cached.match(data)) is not None:
                if (caller := self._fast_path.keys.of_hash(cached.key_sha256)) is None:
                    return None
                if isinstance(params, SubmitAndClaim) and self._fast_path.polling.chained.is_busy:
                    return None
                request = FastRequest(self._fast_path, cached.target, cached.headers, client)
                request.caller, request.params = caller, params
                return request
        self.unknown = data
        return None

    def learn(self, request: FastRequest) -> None:
        """Cache a validated request's line and headers, so that similar requests can skip parsing.

        Call this after a cache miss, once the regular parser has produced `request`. Nothing is cached if the
        request arrived in pieces or together with another request.
        """
        data, self.unknown = self.unknown, None
        if data is None or request.target.row.header not in (None, _KEY_FIELD):
            return
        head = data[: data.find(_END) + len(_END)]
        gaps = list(_CHANGING.finditer(head))
        names = {gap[1].lower() for gap in gaps}
        fixed_headers = {name: value for name, value in request.headers.items() if name not in names}
        has_unusual_format = not fixed_headers.keys().isdisjoint((_LENGTH, _KEY, _TRACE))
        if _LENGTH in names and len(names) == len(gaps) and not has_unusual_format:
            cached = CachedHead(head, gaps, request.target, Headers.of(fixed_headers))
            if cached.match(data) == request.params:
                self._cached.appendleft(cached)


def _expected_repeats(params: Model) -> int:
    """Return how many extra times `idempotency_key` may appear in the JSON body of `params`.

    A `submit_and_claim` body can have one such key per result, so three results with keys give 2. For other
    requests, the count is 0.
    """
    if not isinstance(params, SubmitAndClaim):
        return 0
    return max(0, sum(submit.idempotency_key is not None for submit in params.submits) - 1)


@cache
def _decoder(model: type[Model]) -> msgspec.json.Decoder[Model]:
    return msgspec.json.Decoder(model)


@cache
def _names(model: type[Model]) -> re.Pattern[bytes]:
    """Return a regular expression that finds the model's field names in a JSON body, at any nesting depth."""
    return re.compile(b'"(?:%b)"' % "|".join(model.__struct_fields__).encode())
