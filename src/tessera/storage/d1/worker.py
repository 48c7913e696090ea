"""The HTTP client that sends SQL to a D1 database through a Cloudflare Worker.

The Cloudflare Worker is a small serverless proxy (see `deploy/cloudflare/database`). Unlike Cloudflare's own
API, it is not limited to four requests per second. Clients authenticate with a shared secret, which is valid
for only this database.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import httpx
import msgspec

from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import CONNECT_SECONDS_MAX, STATEMENT_SECONDS_MAX
from tessera.core.names import VERSION
from tessera.core.proxies import is_loopback, proxy_for
from tessera.core.text.text_decoding import setting
from tessera.storage.d1.statements import BoundStatement

SECRET: Final = "TESSERA_D1_SECRET"  # noqa: S105 - the variable's name
_BEFORE_SENDING: Final = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)
_TIMEOUT: Final = httpx.Timeout(STATEMENT_SECONDS_MAX, connect=CONNECT_SECONDS_MAX)
_IDLE_SECONDS: Final = 30  # idle connections are closed after this time
# D1 accepts 32 MiB per call, and V8 serializes a string with one non-Latin-1 character at two bytes each.
REQUEST_BYTES_MAX: Final = 16_000_000
# D1 reports errors only as text. After these, the batch was not committed and a retry would fail too.
_OVER_QUOTA: Final = re.compile(
    r"exceeded maximum DB size|exceeded D1's (free tier|maximum account storage)|SQLITE_FULL", re.IGNORECASE
)
_OVER_SIZE: Final = re.compile(r"RPC arguments or return values are limited|SQLITE_TOOBIG")
_NO_SECRET: Final = "the Worker has no secret"  # noqa: S105 - an error message


class Rejected(Exception):
    """The database rejected a statement, and its whole batch was rolled back."""


class TooLarge(Rejected):
    """A batch or its result exceeds a size limit. Nothing was changed."""


class NoResponse(Exception):
    """No usable response arrived, so the batch may or may not have run."""


class Unreachable(Unavailable):
    """The Cloudflare Worker is unreachable or rate-limited. The batch had no effect, so retry it."""


class Answer(msgspec.Struct, frozen=True):
    """The result of a batch."""

    rows: list[list[list[Any]]]  # per statement
    read: int  # rows scanned
    written: int


class Address(NamedTuple):
    """The location of a store's database."""

    shown: str
    url: str  # the batch endpoint

    @classmethod
    def of(cls, url: str) -> Address:
        """Parse a d1://HOST[:PORT][/BINDING] URL. Raises `InvalidRequest` if it is malformed."""
        try:
            parts = httpx.URL(url)
        except httpx.InvalidURL as error:
            raise _invalid_url(url) from error
        binding = parts.path.strip("/") or "DB"
        if (
            not parts.host
            or parts.userinfo
            or parts.query
            or not (binding.isidentifier() and binding.isascii())
        ):
            raise _invalid_url(url)
        scheme = "http" if is_loopback(parts.host) else "https"
        host = parts.netloc.decode()
        return cls(f"d1://{host}/{binding}", f"{scheme}://{host}/{binding}/batch")


class Worker:
    """A thread-safe HTTP client for the Cloudflare Worker that provides access to the D1 database."""

    def __init__(self, address: Address, environment: Mapping[str, str] = os.environ) -> None:
        secret = setting(environment.get(SECRET, ""))
        if not secret:
            raise InvalidRequest(f"a store on D1 needs the secret of its Cloudflare Worker: set {SECRET}")
        if not (secret.isascii() and secret.isprintable()):
            raise InvalidRequest(f"{SECRET} must contain only printable ASCII characters")
        self._address = address
        limits = httpx.Limits(max_connections=None, keepalive_expiry=_IDLE_SECONDS)
        # Use the transport directly, because `httpx.Client` logs every request.
        self._http = httpx.HTTPTransport(
            verify=address.url.startswith("https:"), limits=limits, proxy=proxy_for(address.url)
        )
        self._headers = {
            "authorization": f"Bearer {secret}",
            "content-type": "application/json",
            "user-agent": f"tessera/{VERSION}",  # Cloudflare's Browser Integrity Check requires one
        }

    def run(self, batch: Sequence[BoundStatement]) -> Answer:
        """Run statements as one transaction.

        Raises `Rejected` if the database rejected the batch, `Unavailable` if it definitely did not run, and
        `NoResponse` if the outcome is unknown.
        """
        body = msgspec.json.encode({"statements": batch})
        if len(body) > REQUEST_BYTES_MAX:
            raise TooLarge(f"the request to D1 is {len(body):,} bytes; the limit is {REQUEST_BYTES_MAX:,}")
        try:
            request = httpx.Request(
                "POST",
                self._address.url,
                headers=self._headers,
                content=body,
                extensions={"timeout": _TIMEOUT.as_dict()},
            )
            response = self._http.handle_request(request)
            response.read()
        except _BEFORE_SENDING as error:
            raise self._unavailable(
                f"could not connect to the Cloudflare Worker ({type(error).__name__}); check the URL",
                Unreachable,
            ) from error
        except httpx.HTTPError as error:
            raise NoResponse(type(error).__name__) from error
        if response.status_code == httpx.codes.OK:
            try:
                return msgspec.json.decode(response.content, type=Answer)
            except msgspec.MsgspecError as error:
                raise self._unavailable(
                    "the response is not from Tessera's Cloudflare Worker: check the store's URL"
                ) from error
        raise self._failure(response.status_code, _reason_of(response))

    def _failure(self, status: int, reason: str) -> Exception:
        """Return the exception for an HTTP error response.

        `reason` is the Cloudflare Worker's error message, or "" if the response contains none.
        """
        if _OVER_QUOTA.search(reason):
            return self._unavailable(
                f"a Cloudflare quota is used up ({reason}); check the limits of your plan"
            )
        if _OVER_SIZE.search(reason) or status == httpx.codes.REQUEST_ENTITY_TOO_LARGE:
            return TooLarge(reason or f"status {status}")
        if status == httpx.codes.TOO_MANY_REQUESTS:
            return self._unavailable(
                "Cloudflare returned 429; check rate limits and the daily request quota", Unreachable
            )
        if status == httpx.codes.CONFLICT:
            return Rejected(reason)
        if status == httpx.codes.UNAUTHORIZED:
            return self._unavailable(f"its Cloudflare Worker rejected the secret: check {SECRET}")
        if status < httpx.codes.INTERNAL_SERVER_ERROR or reason.startswith(_NO_SECRET):
            return self._unavailable(f"its Cloudflare Worker rejected the request ({status} {reason})")
        return NoResponse(f"{status} {reason}".strip())

    def close(self) -> None:
        """Close the connections."""
        self._http.close()

    def _unavailable(self, reason: str, kind: type[Unavailable] = Unavailable) -> Unavailable:
        detail = f"the store's D1 database cannot be used: {reason}"
        return kind(detail, definite=True, inside=self._address.shown)


def _reason_of(response: httpx.Response) -> str:
    """Return the Cloudflare Worker's error message, or "" if `response` contains none."""
    try:
        return msgspec.json.decode(response.content, type=dict[str, str]).get("refused", "")
    except msgspec.MsgspecError:
        return ""


def _invalid_url(url: str) -> InvalidRequest:
    return InvalidRequest(
        f"{'this URL' if '@' in url else url} is not a valid D1 URL: use d1://HOST/BINDING, and put the "
        f"secret in {SECRET}"
    )
