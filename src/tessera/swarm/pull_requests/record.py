"""What has to be known about a pull request in all rounds of its task."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

BRANCH_PREFIX: Final = "tessera-pr/"


class Record(Struct, frozen=True, omit_defaults=True):
    """A task's pull request. It is part of the brief of each task that is sent back.

    Feedback therefore counts as delivered in the same write that delivers it.
    """

    branch: str
    number: int | None = None  # None until the pull request is known to exist
    url: str = ""
    head: str | None = None  # the branch's commit when it was last read
    handled: tuple[str, ...] = ()  # the keys of comments, reviews, failures and answers that were acted on
    sources: tuple[str, ...] = ()  # the commits of tasks that the branch stands for
    has_requests: bool = False  # the last round carried comments from people
