"""The interface through which the review stage runs a reviewer agent.

`tessera.team.agents.reviewer` implements it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from tessera.changes.reviews.verdicts import Verdict
    from tessera.landing.merging.candidate import Candidate
    from tessera.landing.review.preview import Preview


class Reviewer(Protocol):
    """An agent that gives a verdict on a change."""

    name: str  # for display: its program and model

    def seconds_until_available(self, queue: str) -> float:
        """Return the seconds to wait before it can review work from `queue`, or 0 if it can now."""

    def review(
        self,
        candidate: Candidate,
        preview: Preview,
        save: Callable[[Verdict], object],
        poll: Callable[[], None],
    ) -> None:
        """Judge the trial merge `preview`, and pass the verdict to `save`.

        `poll` is called regularly, and stops the agent by raising an exception.

        Raises:
            ReviewFailed: The program failed, and may succeed next time.
            Blocked: The program or its sandbox cannot start, or it needs a login or credit.
            GaveUp: The time or the budget is spent, or no verdict could be parsed after several tries.
            Limited: The reviewer's account has reached its usage limit, or no budget is left for now.
            Stopped: The worker is shutting down.
        """


class ReviewFailed(Exception):
    """The reviewer's program failed, and may succeed next time."""


class GaveUp(Exception):
    """The reviewer agent produced no verdict, and retrying would not help. Users see the message."""


class Limited(Exception):
    """The agent's account has reached its usage limit, or the agent has used up its share of a budget."""
