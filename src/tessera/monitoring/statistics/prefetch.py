"""Exempt some statistics queries from conflict detection on the Cloudflare D1 database.

On D1, Tessera retries a transaction if anything that it read has changed by commit time. The queries listed
here read data that changes constantly, such as the event log. Without the exemption, a statistics update on a
busy store would retry forever.
"""

from __future__ import annotations

from tessera.storage.hints import Hints

# Moving the cursor and marking a job are conditional writes, which fail if another transaction came first.
# New events and jobs must not cause a retry, or a busy store would never be counted.
D1 = Hints(
    may_change=frozenset(
        {
            "rollup_cursor",
            "rollup_position",
            "event_page",
            "events_to_count",
            "uncounted_jobs",
            "job_versions",
            "uncounted_changes",
            "statistics_keyed",
        }
    )
)
