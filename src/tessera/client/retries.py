"""The client's retry policy: which requests are safe to retry, and the backoff between attempts."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

import msgspec
from msgspec import Raw, Struct

from tessera.api.operations import Row
from tessera.client.error_responses import ServiceTooOld, UploadRefused
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.limits import RETRY_AFTER_SECONDS_MAX

RETRIES: Final = 6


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
    items, _, name = row.idempotent_with.rpartition(".")
    return _each_has(fields, items, name) if items else bool(name) and name in fields


def _each_has(fields: Mapping[str, Raw], items: str, name: str) -> bool:
    try:
        found = msgspec.json.decode(fields[items], type=list[dict[str, Raw]])
    except (KeyError, msgspec.MsgspecError):
        return False  # malformed; the service will report it
    return all(name in item for item in found)
