"""Build the HTTP request for an operation and parse its response, without doing any I/O.

Requests and responses are both derived from the table of operations, so a new one needs no change here.

`Wire` turns an operation into a `Sent` (a request), and a `Received` (a response) into its model or error.
The service reports errors as JSON problem documents. An error is `definite` if the request certainly had no
effect, and `permanent` if waiting will not help.

Why: docs/decisions/clients-and-workers.md#one-interface-for-every-store
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from types import GenericAlias
from typing import TYPE_CHECKING, Any, BinaryIO, Final
from urllib.parse import quote, urlencode, urlsplit

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import astuple

from tessera import models
from tessera.api.operations import OPERATIONS, Row
from tessera.client.retries import foreign_error, repeatable, service_error, unexpected_response
from tessera.core import key_files, retries, trace_context
from tessera.core.errors import InvalidRequest, TesseraError, Unauthorized, Unavailable
from tessera.core.limits import BLOB_BYTES_MAX, SECOND_US
from tessera.core.models import NULL, Model
from tessera.core.names import API_VERSION, OTHER_BRIEFS, VERSION
from tessera.core.runtime import Runtime
from tessera.core.text.text_decoding import NotText, setting

if TYPE_CHECKING:
    from ssl import SSLContext

KEY_VARIABLE: Final = "TESSERA_KEY"
NO_KEY: Final = f"no key: set {KEY_VARIABLE} or --key-file (in Python: key=)"
SET_KEY: Final = f"Stop, and ask the user to set {KEY_VARIABLE} and restart this session."
_UNREACHABLE: Final = "the service cannot be reached"
_NO_RESPONSE: Final = "no response from the service; the request may or may not have been applied"
_KEY: Final = re.compile(r"[\x21-\x7e]{1,512}")
_VISIBLE: Final = re.compile(r"[\x21-\x7e]+")
_PLAIN: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:-]*")
_OTHER_NAME: Final = re.compile("certificate is not valid for|subject name")  # in Python's or libcurl's error
_PATH_FIELD: Final = re.compile(r"\{(\w+)\}")
_decode_members: Final = msgspec.json.Decoder(dict[str, Raw]).decode
_ANSWERS: Final = {"answer": "answer", "resume": "input"}  # the field with the answer, by operation
_SLOW_SECONDS: Final = 900  # the extra wait for the response to a slow operation
_WAITS: Final = ("wait_seconds", "wait")  # the request fields that ask for long polling
_HEADER_NAMES: Final = {
    "idempotency_key": "Idempotency-Key",
    "range": "Range",
    "content_type": "Content-Type",
}
_VALID_HEADER_NAME: Final = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_VALID_HEADER_VALUE: Final = re.compile(r"[\t\x20-\x7e]*")
_RESERVED_HEADERS: Final = frozenset(
    {
        "Accept",
        "Accept-Encoding",
        "Connection",
        "Content-Encoding",
        "Content-Length",
        "Content-Type",
        "Host",
        "Idempotency-Key",
        "Range",
        "Transfer-Encoding",
    }
)


class Endpoint:
    """One service, as a client, its `as_key` views and its workers share it.

    Attributes:
        headers: Sent with every request. Their values may be secrets.
        has_contact: True once the service has responded, which proves that the URL is right.
    """

    __slots__ = ("has_contact", "headers", "ssl_context", "url", "use_httpx")

    def __init__(
        self,
        url: str,
        headers: Mapping[str, str] | None = None,
        ssl_context: SSLContext | None = None,
        *,
        use_httpx: bool = False,
    ) -> None:
        self.url = _checked_url(url)
        if ssl_context is not None and not hasattr(ssl_context, "wrap_socket"):
            raise InvalidRequest("ssl_context: expected an SSLContext; use ssl.create_default_context()")
        if ssl_context is not None and not self.is_tls:
            raise InvalidRequest("ssl_context: an http:// URL is not encrypted; use https://")
        self.headers = {"Accept-Encoding": "identity", "User-Agent": f"tessera/{VERSION}"}
        self.headers.update(_checked_header(*header) for header in (headers or {}).items())
        self.ssl_context = ssl_context
        self.use_httpx = use_httpx
        self.has_contact = False

    @property
    def needs_httpx(self) -> bool:
        """True if requests must go through httpx instead of libcurl."""
        return self.use_httpx or self.ssl_context is not None or sys.platform == "win32"

    @property
    def is_tls(self) -> bool:
        """True if the service uses HTTPS."""
        return self.url.startswith("https://")


def _checked_url(url: str) -> str:
    """Validate and normalize a service URL. Reject credentials, queries and fragments."""
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise InvalidRequest("the service URL must be http://HOST[:PORT] or https://HOST[:PORT]")
    if parts.username is not None or parts.query or parts.fragment:
        raise InvalidRequest(
            "the service URL must not contain credentials or a query; put the key in TESSERA_KEY"
        )
    return f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"


def _checked_header(name: object, value: object) -> tuple[str, str]:
    """Validate and normalize a header. Errors omit its value, and a malformed name, which may hold it."""
    if not isinstance(name, str) or not _VALID_HEADER_NAME.fullmatch(name):
        raise InvalidRequest('headers: a name is not valid in HTTP; write {"X-Name": "value"}')
    name = name.title()
    if name == "Authorization":
        raise InvalidRequest("headers: Authorization carries `key`; give the gateway's token another header")
    if name in _RESERVED_HEADERS:
        raise InvalidRequest(f"headers: the client controls {name}; remove it")
    if not isinstance(value, str) or not _VALID_HEADER_VALUE.fullmatch(value.strip()):
        raise InvalidRequest(f"headers: the value of {name} must be a string with one line of ASCII text")
    return name, value.strip()


class Key:
    """An API key whose `repr` hides the secret, keeping it out of logs and tracebacks."""

    __slots__ = ("_secret", "file")

    def __init__(self, secret: str) -> None:
        self.file = secret.path if isinstance(secret, key_files.FileKey) else ""
        secret = secret.strip()
        if not _KEY.fullmatch(secret):
            raise InvalidRequest("the API key must be 1 to 512 visible ASCII characters")
        self._secret = secret

    def __repr__(self) -> str:
        return "Key(...)"

    def header(self) -> str:
        """Return the value of the `Authorization` header."""
        return f"Bearer {self._secret}"


def key_or_none(secret: str | None) -> Key | None:
    """Return the given API key, or by default the key in `TESSERA_KEY` or else in `TESSERA_KEY_FILE`.

    Return None if there is no key. This is not an error, because the `health` operation needs no key.

    If the variable contains the literal text `${TESSERA_KEY}`, it is treated as unset. Some launchers pass
    that placeholder on unexpanded when they have no value for it.
    """
    if secret is None:
        secret = setting(os.environ.get(KEY_VARIABLE, "")) or None
        secret = None if secret == f"${{{KEY_VARIABLE}}}" else secret
    if secret is None and (path := setting(os.environ.get("TESSERA_KEY_FILE", ""))):
        try:
            secret = key_files.read(path)
        except (OSError, NotText) as error:  # the variable's value is not shown, in case it is a key
            why = error.strerror if isinstance(error, OSError) else error
            raise InvalidRequest(f"cannot read the file in TESSERA_KEY_FILE: {why}") from None
    return None if secret is None else Key(secret)


class Sent(Struct, frozen=True):
    """An HTTP request that is ready to send."""

    row: Row
    method: str
    target: str  # the path and the query, percent-encoded
    named: dict[str, str]  # the fields encoded in the path
    headers: dict[str, str]
    content: bytes | None
    waits_seconds: float  # how long the service may delay the response (long polling)
    document: bytes  # all fields, as JSON

    @property
    def body_bytes(self) -> int:
        """The size of the body."""
        return len(self.content or b"")

    @property
    def repeatable(self) -> bool:
        """True if the request is idempotent."""
        return repeatable(self.row, _without_nulls(self.row, _decode_members(self.document)))

    def __repr__(self) -> str:
        """Show the method and path. The headers are omitted because they contain the API key."""
        return f"Sent({self.method} {self.target.partition('?')[0]})"


class Received(Struct, frozen=True):
    """An HTTP response. Look up its headers by their lowercase names."""

    status: int
    headers: Mapping[str, str]
    content: bytes


class Wire:
    """Builds HTTP requests and parses their responses, for one service URL and API key."""

    def __init__(self, endpoint: Endpoint, key: Key | None, runtime: Runtime) -> None:
        self.endpoint = endpoint
        self._key = key
        self._runtime = runtime

    def with_key(self, secret: str) -> Wire:
        """Return a copy that uses another API key."""
        return Wire(self.endpoint, Key(secret), self._runtime)

    def rotate_key(self, sent: Sent, error: TesseraError) -> bool:
        """If `error` rejects a key whose file now has another, put that one into `sent` and return True."""
        file = self._key.file if self._key is not None and isinstance(error, Unauthorized) else ""
        secret = key_files.read_again(file)
        if not _KEY.fullmatch(secret):
            return False
        self._key = Key(secret)
        rejected = sent.headers["Authorization"]
        sent.headers["Authorization"] = self._key.header()
        return sent.headers["Authorization"] != rejected

    def request(self, operation: str, document: bytes, body: bytes | BinaryIO = b"") -> Sent:
        """Build the request for an operation. Raise `InvalidRequest` if it cannot be expressed in HTTP."""
        row = OPERATIONS[operation]
        if row.path is None:
            raise InvalidRequest(
                f"{operation} is not available over HTTP; open the store directly on its machine"
            )
        fields = _without_nulls(row, _decode_members(document))
        answer = fields.get(_ANSWERS.get(operation, ""))
        # The answer may be a verdict on a code review, which an agent's process must not send.
        if answer and b'"decision"' in bytes(answer):
            from tessera.queue.parking import review_authors  # deferred: only a verdict on a review needs it

            review_authors.refuse_in_client(msgspec.json.decode(answer))
        waits = sum([_seconds(fields[name]) for name in _WAITS if name in fields])
        if row.slow:
            waits += _SLOW_SECONDS
        headers = self._headers(row, document, fields)
        path = row.path
        path_fields = {}
        if "{" in path:
            path_fields = {
                name: _as_text(row, document, fields.pop(name), _PLAIN) for name in _PATH_FIELD.findall(path)
            }
            path = path.format_map({name: quote(value, safe=":") for name, value in path_fields.items()})
        query = {}
        content = None
        if row.method == "GET" or row.body == "bytes":
            query = {name: _in_query(value) for name, value in fields.items()}
        if row.flag is not None:
            query[row.flag] = "true"
        if row.body == "bytes":
            content = _bytes_of(body)
        elif row.method != "GET":
            headers["Content-Type"] = "application/json"
            content = msgspec.json.encode(fields)
        target = f"{path}?api_version={API_VERSION}" + (f"&{urlencode(query)}" if query else "")
        return Sent(row, row.method, target, path_fields, headers, content, waits, document)

    def decode(self, sent: Sent, received: Received) -> Any:
        """Decode an HTTP response into the operation's response model, or raise the error that it reports."""
        row = sent.row
        status = received.status
        headers = received.headers
        content = received.content
        if status == 204 and row.waits:
            return models.Empty(retry_after_seconds=self._retry_after(headers) or 1)
        if not 200 <= status < 300:
            raise self._error(sent, received)
        try:
            if row.response_body == "bytes":
                response = _content(sent, headers, content, partial=status == 206)
            else:
                read = _READERS.get(row.response.__name__, _read)
                response = _with_other_briefs(read(content, row.response), headers)
        except (msgspec.MsgspecError, ValueError, KeyError) as error:
            detail = f"unexpected response to {row.name}"
            raise unexpected_response(detail, has_contact=self.endpoint.has_contact) from error
        self.endpoint.has_contact = True
        return response

    def _error(self, sent: Sent, received: Received) -> TesseraError:
        error = service_error(received.status, received.content)
        if error is None:
            error = foreign_error(
                received.status, received.headers, sent.body_bytes, has_contact=self.endpoint.has_contact
            )
        else:
            self.endpoint.has_contact = True
        seconds = self._retry_after(received.headers)
        if seconds is not None:
            error.extra["retry_after_seconds"] = seconds
        if self._key is None and isinstance(error, Unauthorized):  # the service only mentions the header
            return Unauthorized(NO_KEY, next=SET_KEY, **error.extra)
        return error

    def _retry_after(self, headers: Mapping[str, str]) -> int | None:
        return retries.retry_after_seconds(
            headers.get("retry-after", ""), self._runtime.now_us() // SECOND_US
        )

    def _headers(self, row: Row, document: bytes, fields: dict[str, Raw]) -> dict[str, str]:
        headers = self.endpoint.headers.copy()
        if self._key is not None:
            headers["Authorization"] = self._key.header()
        traceparent = trace_context.current()
        if traceparent is not None:
            headers["Traceparent"] = traceparent
        if row.header is not None and row.header in fields:
            headers[_HEADER_NAMES[row.header]] = _as_text(row, document, fields.pop(row.header), _VISIBLE)
        elif (row.waits and row.header is not None) or row.name == "submit_and_claim":
            # With an idempotency key, a retried claim returns the lease that the first request obtained.
            headers[_HEADER_NAMES["idempotency_key"]] = self._runtime.new_id("claim:")
        return headers


def connect_error(endpoint: Endpoint, name: str, cause: str) -> Unavailable:
    """Return the error for a failed connection. `name` is the kind of failure, such as "ConnectTimeout"."""
    url = endpoint.url
    is_misconfigured = not endpoint.has_contact  # later, a wrong certificate is that of a proxy or a portal
    if _OTHER_NAME.search(cause):
        advice = "use a host name that the certificate lists"
        return Unavailable(
            f"the service's certificate is for another name than {url}; {advice}",
            definite=True,
            permanent=is_misconfigured,
        )
    if "CERTIFICATE_VERIFY_FAILED" in cause:
        remedy = "set SSL_CERT_FILE to" if endpoint.ssl_context is None else "give `ssl_context`"
        return Unavailable(
            f"the service's certificate is not trusted; {remedy} a CA certificate that signed it",
            definite=True,
            permanent=is_misconfigured,
        )
    advice = "check the proxy settings" if name == "ProxyError" else "check that `tessera serve` is running"
    return Unavailable(f"{_UNREACHABLE} at {url} ({name}); {advice}", definite=True)


def closed_error() -> Unavailable:
    """Return the error for a request that was not sent because the client is closed."""
    return Unavailable("the client is closed", definite=True, permanent=True)


def no_response_error(name: str, cause: str = "") -> Unavailable:
    """Return the error for a request that received no response."""
    if "alert certificate required" in cause:
        return Unavailable(
            "the server requires a client certificate; pass one in `ssl_context`", definite=True
        )
    return Unavailable(f"{_NO_RESPONSE} ({name})", definite=False)


@cache
def _required(model: type[models.Model]) -> frozenset[str]:
    """Return the JSON names of a model's fields that have no default."""
    # the defaults belong to the last fields
    fields = model.__struct_encode_fields__
    defaults = model.__struct_defaults__
    trailing = zip(reversed(fields), reversed(defaults), strict=False)
    return frozenset(fields) - {name for name, default in trailing if default is not msgspec.NODEFAULT}


def _without_nulls(row: Row, fields: dict[str, Raw]) -> dict[str, Raw]:
    """Drop optional request fields that are null. A required field is always sent, even if it is null."""
    required = _required(row.request)
    return {name: value for name, value in fields.items() if name in required or value != NULL}


def _seconds(value: Raw) -> float:
    """Return the number of seconds in a request field such as `wait_seconds`.

    Return 0 if the value is invalid, which is left for the service to reject.
    """
    try:
        return msgspec.json.decode(value, type=float)
    except msgspec.ValidationError:
        return 0


def _as_text(row: Row, document: bytes, value: Raw, safe: re.Pattern[str]) -> str:
    """Convert a request field's JSON `value` to text for an HTTP header or the URL path. Nothing is escaped.

    Raises:
        InvalidRequest: `value` is not valid for the field, and does not match the pattern `safe`.
    """
    decoded = msgspec.json.decode(value)
    if not isinstance(decoded, str) or not safe.fullmatch(decoded):
        models.decode(document, row.request)  # validate the request, to raise the same error as the service
    return str(decoded)


def _in_query(value: Raw) -> str:
    text = bytes(value).decode()
    return msgspec.json.decode(text, type=str) if text.startswith('"') else text


def _bytes_of(body: bytes | BinaryIO) -> bytes:
    """Read the whole upload into memory, so that the request can be retried."""
    pieces = [body] if isinstance(body, bytes) else []
    if not isinstance(body, bytes):
        while sum(map(len, pieces)) <= BLOB_BYTES_MAX and (piece := body.read(BLOB_BYTES_MAX + 1)):
            if not isinstance(piece, bytes):
                raise InvalidRequest("body: expected bytes or a file opened in binary mode")
            pieces.append(piece)
    if sum(map(len, pieces)) > BLOB_BYTES_MAX:
        raise InvalidRequest(f"body: larger than {BLOB_BYTES_MAX:,} bytes")
    return b"".join(pieces)


def _content(sent: Sent, headers: Mapping[str, str], content: bytes, *, partial: bool) -> models.Content:
    """Build `Content` from a download. Unless the download is partial, check the bytes against their hash."""
    # A proxy may remove either header, or weaken the ETag.
    sha256 = headers.get("x-sha256") or headers["etag"].removeprefix("W/").strip('"')
    first = 0
    size = len(content)
    if partial:
        span, _, whole = headers["content-range"].removeprefix("bytes ").partition("/")
        first = int(span.partition("-")[0])
        size = int(whole)
    elif _hash_of(content) != sha256:
        raise Unavailable(
            "the download is corrupt (its bytes do not match their hash); try again", definite=True
        )
    version = headers.get("x-version")
    return models.Content(
        sha256=sha256,
        size=size,
        first=first,
        length=len(content),
        partial=partial,
        pieces=[content],
        content_type=headers["content-type"],
        bucket=sent.named.get("bucket"),
        key=sent.named.get("key"),
        version=None if version is None else int(version),
        created_at=headers.get("x-created-at"),
    )


def _hash_of(content: bytes) -> str:
    import hashlib  # imported lazily: most responses contain no bytes

    return hashlib.sha256(content).hexdigest()


def _read(content: bytes, model: type[Model]) -> Model:
    return msgspec.json.decode(content, type=model)


def _read_submitted(content: bytes, _model: type[Model]) -> Model:
    return models.Submitted(_read_entries(_decode_members(content)["results"], models.Receipt))


def _read_entries(results: Raw, model: type[Model]) -> list[Any]:
    """Decode a JSON list in which each entry is either a `model` or an error (problem document)."""
    try:
        return msgspec.json.decode(results, type=GenericAlias(list, model))
    except msgspec.ValidationError:  # at least one entry is a problem document
        entries = msgspec.json.decode(results, type=list[Raw])
    return [
        msgspec.json.decode(entry, type=dict if "code" in _decode_members(entry) else model)
        for entry in entries
    ]


def _read_extended(content: bytes, _model: type[Model]) -> Model:
    return models.Extended(_read_entries(_decode_members(content)["results"], models.Lease))


@cache
def _receipts_and_leases_decoder() -> msgspec.json.Decoder[Any]:
    """Return a fast decoder for `submit_and_claim` responses that contain no errors."""
    fields = {"results": list[models.Receipt], "leases": list[models.Lease], "retry_after_seconds": int}
    return msgspec.json.Decoder(msgspec.defstruct("ReceiptsAndLeases", fields.items()))


def _read_submitted_and_claimed(content: bytes, _model: type[Model]) -> Model:
    with suppress(msgspec.ValidationError):  # raised if a result is a problem document
        return models.SubmittedAndClaimed(*astuple(_receipts_and_leases_decoder().decode(content)))
    members = _decode_members(content)
    return models.SubmittedAndClaimed(
        _read_entries(members["results"], models.Receipt),
        msgspec.json.decode(members["leases"], type=list[models.Lease]),
        msgspec.json.decode(members["retry_after_seconds"], type=int),
    )


def _with_other_briefs(response: Any, headers: Mapping[str, str]) -> Any:
    """Mark an enqueue response if the task already existed with a different input.

    The service reports such tasks in a response header. The response is then converted to `EnqueuedElsewise`
    or `EnqueuedBatchElsewise`. Without that header, `response` is returned unchanged.
    """
    indexes = headers.get(OTHER_BRIEFS)
    if not indexes:
        return response
    if isinstance(response, models.EnqueuedBatch):
        return models.EnqueuedBatchElsewise(response.task_ids, [int(index) for index in indexes.split(",")])
    return models.EnqueuedElsewise(response.task_id)


# Keyed by the response model's name, so that only the models in use are imported.
_READERS: Final[dict[str, Callable[[bytes, type[Model]], Model]]] = {
    "Submitted": _read_submitted,
    "SubmittedAndClaimed": _read_submitted_and_claimed,
    "Extended": _read_extended,
    "Claimed": lambda content, _: msgspec.json.decode(content, type=models.ClaimAnswer),
}
