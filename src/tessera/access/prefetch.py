"""Predict the queries that check callers' API keys, so that D1 receives them in one round trip."""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.storage.hints import Calls, Hints, Planner, Read


def _key_reads(planner: Planner, operation: str, calls: Calls) -> list[Read]:
    key_ids = {caller.key_id for caller, _ in calls if isinstance(caller, Caller)} - {None}
    return [Read("key_standing", (key_id,)) for key_id in key_ids]


D1 = Hints(prefetch=(_key_reads,))
