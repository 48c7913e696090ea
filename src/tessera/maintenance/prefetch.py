"""Prefetch hints that save round trips to Cloudflare D1 during periodic maintenance (`reap`).

Each query to D1 is a network request, so the engine reads ahead the queries that are named here. A wrong hint
wastes a read, but never changes a result.
"""

from __future__ import annotations

from tessera.storage.hints import Calls, Hints, Planner, Read


def _reap_reads(planner: Planner, operation: str, calls: Calls) -> list[Read]:
    if operation != "reap":
        return []
    names = ("catch_up_from", "retention_terms", "last_task_with_transcript")
    return [*(Read(name, ()) for name in names), Read("incomplete_nouns", (1,))]  # 1 is the row limit


D1 = Hints(prefetch=(_reap_reads,), followed_by={"overdue_queues": ("upload_left_behind",)})
