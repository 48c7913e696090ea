"""The details of a pull request that are passed from one round of fixes to the next."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

BRANCH_PREFIX: Final = "tessera-pr/"


class Record(Struct, frozen=True, omit_defaults=True):
    """A task's pull request, and the feedback on it that has already been handled.

    When the pull request needs changes, the agent gets a new task whose input holds the feedback and this
    record. Delivering the feedback and marking it as handled are thus one atomic write, so a crash cannot
    lose feedback or deliver it twice.
    """

    branch: str
    number: int | None = None  # None until the pull request is known to exist
    url: str = ""
    head: str | None = None  # the branch's commit when it was last read
    handled: tuple[str, ...] = ()  # the keys of comments, reviews, failures and answers that were acted on
    sources: tuple[str, ...] = ()  # the commits of tasks that the branch stands for
    has_requests: bool = False  # the last round carried comments from people
