"""Classify the errors of HTTP requests, and decide which to retry and when.

A response may come from a proxy, a gateway or a sign-in page instead of the service. It then counts as an
outage, and never as the store's rejection of the request.

The service reports its own errors as JSON problem documents. An error is `definite` if the request certainly
had no effect. `has_contact` means that the service has responded at this URL before.

Why: docs/decisions/clients-and-workers.md#only-the-store-can-reject-a-result
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct

from tessera.api.operations import Row
from tessera.core.documents import lenient
from tessera.core.errors import REGISTRY, InvalidRequest, RateLimited, TesseraError, Unavailable, from_problem
from tessera.core.limits import RETRY_AFTER_SECONDS_MAX
from tessera.core.names import API_VERSION, VERSION

RETRIES: Final = 6
LARGE_BODY_BYTES: Final = 32 << 10  # the size of a smaller request does not explain its failure
# Statuses of a proxy that could not reach the service. 520 to 530 are Cloudflare's; 530 means that a tunnel
# is down.
_GATEWAY_STATUSES: Final = frozenset({502, 503, 504, *range(520, 531)})
# Services before API version 2 refuse a request with `api_version` before they run it, in these words.
_FROM_OLD_SERVICE: Final = re.compile(
    "this operation does not accept a query string|this path takes no query string|Unknown field .api_version"
    "|this path does not exist;|there is nothing at this path"
)


class RetryPolicy(Struct, frozen=True):
    """The number of retries and the exponential backoff between them."""

    retries: int = RETRIES
    base_seconds: float = 0.1
    cap_seconds: float = 5.0

    def pause(
        self, error: TesseraError, repeatable: bool, tried: int, uniform: Callable[[float, float], float]
    ) -> float | None:
        """Return the seconds to wait before retrying a failed request, or None to give up.

        Only temporary errors are retried, and only if the request certainly had no effect or is `repeatable`
        (safe to send twice). A `Retry-After` of more than 30 seconds also ends the retries.
        """
        is_temporary = isinstance(error, Unavailable | RateLimited) and not isinstance(error, ServiceTooOld)
        if tried > self.retries or not is_temporary or not (error.definite or repeatable):
            return None
        if tried > 1 and isinstance(error, UploadRefused):  # the caller may be able to send less
            return None
        retry_after = error.retry_after or 0
        if retry_after > RETRY_AFTER_SECONDS_MAX:
            return None
        backoff: float = min(self.cap_seconds, self.base_seconds * 2.0 ** (tried - 1))
        return retry_after + backoff * uniform(0.5, 1.0)


def repeatable(row: Row, fields: Mapping[str, Raw]) -> bool:
    """Return True if sending the request twice has the same effect as sending it once."""
    if row.reads or row.waits or row.idempotent:
        return True
    list_field, _, name = row.idempotent_with.rpartition(".")
    if list_field:
        return _each_has(fields, list_field, name)
    return bool(name) and name in fields


def _each_has(fields: Mapping[str, Raw], list_field: str, name: str) -> bool:
    try:
        entries = msgspec.json.decode(fields[list_field], type=list[dict[str, Raw]])
    except (KeyError, msgspec.MsgspecError):
        return False  # malformed; the service will report it
    return all(name in item for item in entries)


class ServiceTooOld(Unavailable):
    """The service lacks the version of the API that this client needs, so it has refused the request."""

    def __init__(self) -> None:
        super().__init__(
            "the service is too old: it has API version 1 (Tessera 0.8 or earlier), and this client "
            f"(Tessera {VERSION}) needs API version {API_VERSION}. Upgrade the service first",
            definite=True,
            permanent=True,
        )


class Intercepted(Unavailable):
    """Something between the client and the store responded in the store's place."""


class UploadRefused(InvalidRequest, Intercepted):
    """A request was too large to reach the store.

    This is an outage. It is also an `InvalidRequest`, which programs catch in order to send less.

    Attributes:
        is_large: True if a smaller request might get through.
    """

    def __init__(self, detail: str, body_bytes: int = 0) -> None:
        super().__init__(detail, definite=True)
        self.is_large = body_bytes >= LARGE_BODY_BYTES


def service_error(status: int, content: bytes) -> TesseraError | None:
    """Return the error in one of Tessera's problem documents, or None if `content` is anything else."""
    problem = lenient.decode(content, dict[str, Any]) or {}
    # A code is not enough, because other servers also use `not_found` or `unauthorized`.
    if str(problem.get("code")) not in REGISTRY or not isinstance(problem.get("definite"), bool):
        return None
    error = from_problem(problem | {"status": status})
    return ServiceTooOld() if status in (400, 404) and _FROM_OLD_SERVICE.match(error.detail) else error


def foreign_error(
    status: int, headers: Mapping[str, str], body_bytes: int, *, has_contact: bool
) -> TesseraError:
    """Return the error for an unsuccessful response that is not Tessera's."""
    detail = f"received status {status} without a problem document; the response is not from Tessera"
    if status == RateLimited.status:
        return RateLimited(detail)
    if status in _GATEWAY_STATUSES:
        return Unavailable(detail)
    if status == 408:  # the request did not arrive completely
        return Unavailable(detail, definite=True)
    if status == 413:
        detail = (
            "a proxy rejected the request as too large (status 413): raise its limit to 16 MiB, for nginx"
            " with `client_max_body_size 16m`"
        )
        return UploadRefused(detail, body_bytes) if has_contact else InvalidRequest(detail)
    if target := headers.get("location", "").partition("?")[0]:  # a query may hold a sign-in token
        detail += f". It redirects to {target[:200]!a}, and redirects are not followed"
    return unexpected_response(detail, has_contact=has_contact)


def unexpected_response(detail: str, *, has_contact: bool) -> TesseraError:
    """Return an outage if the service has responded at this URL before. Otherwise blame the URL."""
    if has_contact:
        return Intercepted(
            f"{detail}. The service responded earlier: if this lasts, check any proxy before it"
        )
    return TesseraError(f"{detail}; check that the URL is a compatible Tessera service")
