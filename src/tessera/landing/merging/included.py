"""Close pending reviews of commits that have already been merged as part of another branch."""

from __future__ import annotations

from contextlib import suppress

from tessera.core.errors import TesseraError
from tessera.landing.merging.candidate import Candidate
from tessera.repository import blockers


def _withdraw_included_reviews(landed: Candidate) -> None:
    """Close the pending reviews that a merge has made pointless.

    `landed` is the branch that was just merged. It can include commits from other tasks, which would
    otherwise keep waiting for a verdict on code that is already merged.
    """
    store = landed.context.store
    with suppress(TesseraError):  # this key may not answer, so they end after a person's verdict
        for asked in list(blockers.all_open_questions(store, landed.context.lease.queue)):
            if asked.purpose == "review" and asked.subject.get("commit") in landed.work.includes:
                blockers.withdraw(store, asked)
