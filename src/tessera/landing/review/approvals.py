"""Look up who has approved the commit that is being merged."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tessera.landing.merging.candidate import Candidate


def of(candidate: Candidate) -> list[str]:
    """Return the names of the reviewers who approved `candidate`'s commit.

    A reviewer agent is listed before a person. Approvals of the task's earlier commits do not count.
    """
    review = candidate.saved_review()
    return list(review.approvers) if review else []
