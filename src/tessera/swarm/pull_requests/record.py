"""The details of a pull request that are passed from one round of fixes to the next."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

BRANCH_PREFIX: Final = "tessera-pr/"


class Record(Struct, frozen=True, omit_defaults=True):
    """A task's pull request, and the feedback on it that has already been handled.

    When the pull request needs changes, a new task is enqueued for the agent, with this record in its input.
    One atomic write thus delivers the feedback and marks it as handled.
    """

    branch: str
    number: int | None = None  # None until the pull request is known to exist
    url: str = ""
    head: str | None = None  # the branch's commit when it was last read
    handled: tuple[str, ...] = ()  # the keys of comments, reviews, failures and answers that were acted on
    sources: tuple[str, ...] = ()  # the commits of tasks that the branch stands for
    has_requests: bool = False  # the last round carried comments from people
