"""Identify claims that compete for the same tasks, so that they can share a query."""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.queue.models import Claim, ClaimBatch


def claim_signature(caller: Caller, request: Claim) -> tuple[object, ...]:
    """Return a key for grouping claim requests. Requests with equal keys compete for the same tasks."""
    return (
        caller.key_id,
        request.queue,
        tuple(request.queues or ()),
        tuple(request.kinds or ()),
        tuple(request.effect_classes or ()),
        addresses_of(request),
    )


def addresses_of(request: Claim) -> tuple[str, ...]:
    """Return the distinct addresses of a claim request, in order."""
    return tuple(sorted(set(request.addresses))) if request.addresses else ()


def tasks_wanted(request: Claim) -> int:
    """Return how many tasks a claim request asks for."""
    return request.limit if isinstance(request, ClaimBatch) else 1
