"""The `Prefer` header (RFC 7240), with which a worker keeps the responses to its heartbeats small.

Each would otherwise repeat the task's input, which can saturate a slow link until the lease expires.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Raw
from msgspec.structs import replace

from tessera.core.names import LEASE_KEEPERS, OMIT_BRIEF
from tessera.queue.models import Extended, Lease
from tessera.server.http.request import Request

_EMPTY_BRIEF: Final = Raw(b"{}")


def as_preferred(request: Request, result: Any) -> Any:
    """Return an operation's result in the form that the client prefers."""
    if request.verb not in LEASE_KEEPERS:
        return result
    preferences = (request.headers.single(b"prefer") or b"").split(b",")
    if OMIT_BRIEF.encode() not in map(bytes.strip, preferences):
        return result
    if isinstance(result, Extended):
        return replace(result, results=[_without_brief(entry) for entry in result.results])
    return _without_brief(result)


def _without_brief(entry: object) -> object:
    return replace(entry, brief=_EMPTY_BRIEF) if isinstance(entry, Lease) else entry
