"""Look up who has approved the commit that a landing is about."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tessera.reviews.verdicts import review_in

if TYPE_CHECKING:
    from tessera.swarm.landing.pipeline import Candidate


def of(candidate: Candidate) -> list[str]:
    """Return who has approved exactly the candidate's commit: the reviewer agent first, then the person."""
    context = candidate.context
    review = review_in(context.store.handover(context.lease.task_id).checkpoint)
    return list(review.approvers) if review and review.commit == candidate.work.commit else []
