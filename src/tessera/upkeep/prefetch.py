"""Tells the Cloudflare D1 backend which rows `reap` will read, so that it can fetch them in advance."""

from __future__ import annotations

from tessera.storage.hints import Calls, Hints, Planner, Read


def _reap_reads(planner: Planner, operation: str, calls: Calls) -> list[Read]:
    return [Read("catch_up_from", ()), Read("retention_terms", ())] if operation == "reap" else []


D1 = Hints(prefetch=(_reap_reads,), followed_by={"overdue_queues": ("upload_left_behind",)})
