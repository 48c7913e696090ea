"""Prefetch hints for the D1 backend: load a blob's row in advance when a request contains its hash."""

from __future__ import annotations

from tessera.storage.hints import Calls, Hints, Planner, Read


def _blob_reads(planner: Planner, operation: str, calls: Calls) -> list[Read]:
    hashes = (getattr(request, "sha256", None) for _, request in calls)
    return [Read("blob_named", (sha256,)) for sha256 in hashes if isinstance(sha256, str)]


D1 = Hints(prefetch=(_blob_reads,))
