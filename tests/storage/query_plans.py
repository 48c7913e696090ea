"""Finds the scans of growing tables in PostgreSQL's query plans."""

import re
from collections.abc import Iterator
from typing import Any

from tessera.storage import catalogue
from tessera.storage.dialects import POSTGRES

STATEMENTS = catalogue.load(dialect=POSTGRES)
GROWING = ("tasks", "leases", "results", "jobs", "task_deps", "events", "briefs", "records", "record_heads",
           "feed_items", "objects", "object_heads", "blobs", "chunks", "topic_messages", "nouns", "reflexes",
           "nouns_words", "reflexes_words", "reflexes_parts", "search_entries", "search_words", "claims",
           "claim_requests", "usage_events", "notes", "questions", "removed_tasks",
           "removed_keys")  # fmt: skip
# Partial indexes of in-progress rows. They stay small, so scanning them is fine.
OPEN = (
    "claims_reserved",
    "claims_pending",
    "jobs_uncounted",
    "results_unindexed",
    "notes_unindexed",
    "feed_items_unindexed",
)
# Maintenance statements scan whole tables by design.
UPKEEP = {
    "not_exported",  # generated from the declarations of the tables
    *re.findall(r"-- name: (\w+)", (catalogue.PACKAGE / "maintenance/statements.sql").read_text()),
}
# Full-text queries need a bitmap scan.
SEARCHES = {name for name in STATEMENTS if name.startswith("find_")}


def walked(plan: dict[str, Any], stops: bool = False) -> Iterator[str]:
    """Yield the growing tables that a plan scans in full, except directly under a limit."""
    reads = plan.get("Relation Name") in GROWING and plan["Node Type"].endswith("Scan")
    stops |= plan["Node Type"] == "Sample Scan"
    walks = reads and not {"Index Cond", "Recheck Cond"} & plan.keys() and not stops
    if walks and plan.get("Index Name") not in OPEN:
        yield f"{plan['Relation Name']} by {plan.get('Index Name', 'no index')}"
    for below in plan.get("Plans", ()):
        yield from walked(below, plan["Node Type"] == "Limit")
