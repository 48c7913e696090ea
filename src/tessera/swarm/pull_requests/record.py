"""The pull request details that are carried over each time work is returned to an agent."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

BRANCH_PREFIX: Final = "tessera-pr/"


class Record(Struct, frozen=True, omit_defaults=True):
    """A task's pull request, and the feedback on it that has already been handled.

    The record is stored in the input of each follow-up task. Enqueueing that task thus delivers the feedback
    and marks it as handled in one atomic write.
    """

    branch: str
    number: int | None = None  # None until the pull request is known to exist
    url: str = ""
    head: str | None = None  # the branch's commit when it was last read
    handled: tuple[str, ...] = ()  # the keys of comments, reviews, failures and answers that were acted on
    sources: tuple[str, ...] = ()  # the commits of tasks that the branch stands for
    has_requests: bool = False  # the last round carried comments from people
