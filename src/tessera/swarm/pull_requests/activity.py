"""Read a pull request's CI results, comments and reviews."""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec
from msgspec import Struct

from tessera.core.limits import SECOND_US
from tessera.swarm.forges.model import Check, Comment, Forge, PullRequest, Review
from tessera.swarm.pull_requests import texts

# A pull request is read less often the longer nothing has happened on it.
BACKOFF_SHARE: Final = 0.1
BACKOFF_SECONDS_MAX: Final = 900.0


class Activity(Struct, frozen=True):
    """An open pull request with its CI results, conversation and reviews."""

    pull_request: PullRequest
    checks: list[Check]
    comments: list[Comment]
    reviews: list[Review]

    @property
    def fingerprint(self) -> str:
        """A hash that changes with the pull request's head, base, draft flag, CI, comments or reviews."""
        pull_request = self.pull_request
        facts = (
            (pull_request.head, pull_request.into, pull_request.is_draft),
            sorted((check.name, check.state) for check in self.checks),
            [comment.id for comment in self.comments if not texts.is_own(comment)],
            [(review.id, review.verdict, len(review.comments)) for review in self.reviews],
        )
        return hashlib.sha256(msgspec.json.encode(facts)).hexdigest()[:16]

    def checks_in(self, state: str) -> list[Check]:
        """Return the CI jobs in `state`, which is "pending", "passed" or "failed"."""
        return [check for check in self.checks if check.state == state]


def read(forge: Forge, pull_request: PullRequest) -> Activity:
    """Read the activity on an open pull request."""
    number = pull_request.number
    return Activity(
        pull_request, forge.checks(pull_request.head), forge.comments(number), forge.reviews(number)
    )


def pause_seconds(idle_us: int, poll_seconds: float) -> float:
    """Return the delay before polling a pull request again. It grows with the idle time."""
    return max(poll_seconds, min(BACKOFF_SHARE * idle_us / SECOND_US, BACKOFF_SECONDS_MAX))
