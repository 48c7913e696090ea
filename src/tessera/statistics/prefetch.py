"""Settings for updating the stored statistics on Cloudflare D1.

D1 has no interactive transactions, so the backend retries a transaction if anything that it read has changed
by commit time. The queries listed here are exempt from that check.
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
