"""Predict the queries of `put_record`, so that D1 receives them in one round trip.

D1 is Cloudflare's remote database. `calls` is a batch of (caller, request) pairs for one operation.
"""

from __future__ import annotations

from collections.abc import Iterator

from tessera.core.canonical_json import json_text
from tessera.data.records.versions import hashed_name
from tessera.storage.hints import Calls, Hints, Planner, Read


def _reads(planner: Planner, operation: str, calls: Calls) -> Iterator[Read]:
    if operation != "put_record" or len(calls) != 1:
        return
    _, request = calls[0]
    if request.expected_version:  # only a new record can have been erased
        return
    yield planner.read("record_head", store=request.store, key=request.key)
    hashes = [hashed_name("record", (request.store, request.key))]
    yield planner.read("erased_versions", hashes=json_text(hashes))


D1 = Hints(prefetch=(_reads,))
