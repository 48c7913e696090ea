"""Read a pull request's CI results, comments, reviews and rules."""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle.pull_request_state import State
from tessera.landing.pull_requests import texts
from tessera.repository.forges.model import Check, Comment, Forge, PullRequest, QueueEntry, Review, Rules

# A pull request is read less often the longer nothing has happened on it.
BACKOFF_SHARE: Final = 0.1
BACKOFF_SECONDS_MAX: Final = 900.0


class Activity(msgspec.Struct, frozen=True):
    """An open pull request with its CI results, conversation, reviews and rules."""

    pull_request: PullRequest
    checks: list[Check]
    comments: list[Comment]
    reviews: list[Review]
    rules: Rules
    queue_entry: QueueEntry | None

    @property
    def fingerprint(self) -> str:
        """A hash that changes with everything on the forge that Tessera responds to."""
        pull_request = self.pull_request
        facts = (
            (pull_request.head, pull_request.into, pull_request.is_draft, self.rules, self.queue_entry),
            sorted((check.name, check.state) for check in self.checks),
            [(comment.id, comment.body) for comment in self.comments if not texts.is_own(comment)],
            [
                (review.id, review.verdict, review.body, [comment.body for comment in review.comments])
                for review in self.reviews
            ],
        )
        return hashlib.sha256(msgspec.json.encode(facts)).hexdigest()[:16]


def read(forge: Forge, pull_request: PullRequest, state: State) -> Activity:
    """Read the activity on an open pull request."""
    number = pull_request.number
    rules = forge.rules(pull_request.into)
    # A queue that classic branch protection requires shows only in the response to a merge.
    entry = forge.queue_entry(number) if rules.has_merge_queue or state.offered_head else None
    checks = forge.checks(pull_request.head)
    return Activity(pull_request, checks, forge.comments(number), forge.reviews(number), rules, entry)


def pause_seconds(idle_us: int, poll_seconds: float, seconds_max: float = BACKOFF_SECONDS_MAX) -> float:
    """Return the delay before polling a pull request again. It grows with the idle time."""
    return max(poll_seconds, min(BACKOFF_SHARE * idle_us / SECOND_US, seconds_max))
