"""Runs read-only operations on Cloudflare's D1 database."""

from __future__ import annotations

from typing import Any, Final

from tessera.core.errors import Unavailable
from tessera.storage.d1 import guards
from tessera.storage.d1.backoff import CONFLICT_PAUSE_SECONDS_MAX
from tessera.storage.d1.database import Database
from tessera.storage.d1.reads import Reads
from tessera.storage.d1.transaction import D1Snapshot
from tessera.storage.d1.worker import TooLarge
from tessera.storage.port import Verb

_RETRIES_MIN: Final = 7  # after concurrent writes, however long each attempt takes


def run_query(database: Database, query: Verb, *args: Any) -> Any:
    """Run a read-only operation on a consistent snapshot.

    D1 keeps no snapshot between round trips, so the operation is retried if a write commits in between. The
    retry fetches all the rows needed so far in a single round trip, which makes them consistent.
    """
    earlier: Reads | None = None
    backoff = database.backoff()
    while earlier is None or backoff.wait(CONFLICT_PAUSE_SECONDS_MAX, retries_min=_RETRIES_MIN):
        reads = Reads(database, args)
        guessed = database.hints.reads_of(database, query, [args])
        if earlier is None:
            reads.prefetch(guessed)
        else:
            reads.repeat(earlier, guessed)
        found = None
        error = None
        try:
            found = query(D1Snapshot(reads), database.runtime, *args)
        except TooLarge as too_large:
            raise guards.request_too_large(too_large) from too_large
        except Exception as raised:  # reported only if the rows were consistent
            error = raised
        reads.raise_failure()
        # The first retry usually takes one round trip, which is no more than a comparison.
        if reads.is_consistent or (earlier is not None and reads.are_current(reads.used_reads)):
            if error is not None:
                raise error
            return found
        earlier = reads
    raise Unavailable("concurrent writes kept changing the data being read; try again", definite=True)


def run_large_query(database: Database, query: Verb, *args: Any) -> Any:
    """Run a large query without caching its rows.

    Call this inside `store_locks.held()`. Otherwise concurrent writes could make the result inconsistent.
    """
    reads = Reads(database, keep=False)
    return query(D1Snapshot(reads), database.runtime, *args)
