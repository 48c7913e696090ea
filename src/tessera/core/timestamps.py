"""Instants as the wire shows them, to and from microseconds since 1970. (RFC 3339; contract §2.)"""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from tessera.core.limits import SECOND_US

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


def rfc3339_once(instant_us: int) -> str:
    """An instant as the wire shows it: UTC, six digits of microseconds, `Z`. (RFC 3339; contract §2.)"""
    seconds, micros = divmod(instant_us, SECOND_US)
    return f"{_second(seconds)}.{str(micros).zfill(6)}Z"


# The same, remembered: the verbs of one transaction share their instants.
rfc3339 = lru_cache(maxsize=4_096)(rfc3339_once)


def rfc3339_or_none(instant_us: int | None) -> str | None:
    """The same for an instant that may be missing."""
    return None if instant_us is None else rfc3339(instant_us)


def instant_us(stamp: str) -> int:
    """The instant that such a string shows, in microseconds since 1970. Raises ValueError for no such day."""
    return (datetime.fromisoformat(stamp) - _EPOCH) // _MICROSECOND


@lru_cache(maxsize=4_096)
def _second(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
