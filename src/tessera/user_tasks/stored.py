"""Structs for reading progress from the stored outputs and checkpoints of a swarm's tasks.

Every field is optional, because earlier releases wrote fewer of them and any worker can write anything.
"""

from __future__ import annotations

import re
from enum import StrEnum
from typing import Final, TypeVar

import msgspec
from msgspec import Struct

from tessera.reviews.verdicts import Verdict

_WEB_URL: Final = re.compile(r"https?://(?![/\\])[!-~]+", re.IGNORECASE | re.ASCII)
T = TypeVar("T")


class Awaited(StrEnum):
    """What a pull request is waiting for, worded to complete a status such as "waiting for CI"."""

    AGENT = "the agent"
    ANSWER = "an answer"
    CI = "CI"
    CI_START = "CI to start"
    FORGE = "the forge"
    MERGE = "merge"
    REVIEW = "review"


class Check(Struct, frozen=True):
    """The result of a CI job or of the local check (the command that must pass before a merge)."""

    name: str = ""
    commit: str = ""
    result: str = "passed"


class Outcome(Struct, frozen=True):
    """The output of a merge task.

    `why` is set if the branch was not merged. If the branch was returned to its agent for changes,
    `sent_back_as` is the id of the rework task.
    """

    landed: str | None = None
    into: str = ""
    why: str | None = None
    sent_back_as: str | None = None
    pull_request: str | None = None
    approvers: tuple[str, ...] = ()
    checked: tuple[Check, ...] = ()


class PullRequest(Struct, frozen=True):
    """A pull request."""

    number: int | None = None
    url: str = ""

    @property
    def link(self) -> str | None:
        """The pull request's URL, or None unless it is an HTTP or HTTPS URL."""
        return self.url if _WEB_URL.fullmatch(self.url) else None


class Publication(Struct, frozen=True):
    """The progress of an agent's work that is being published as a pull request."""

    record: PullRequest = PullRequest()
    waiting_for: str | None = None
    checked: Check | None = None


class ReviewState(Struct, frozen=True):
    """The state of a review, without its diff."""

    commit: str = ""
    reviewer: str = ""
    verdict: Verdict | None = None
    escalation: str = ""
    was_asked: bool = False
    approvers: tuple[str, ...] = ()


class Advance(Struct, frozen=True):
    """Checkpoint data that a merge task saves just before it updates the target branch.

    `check` is the command, such as a test suite, that the merged work passed.
    """

    check: str | None = None


class Checkpoint(Struct, frozen=True):
    """The saved progress of a task in a swarm.

    A task that runs an agent sets `program` and `model`. A task that merges the agent's branch sets `review`,
    `pull_request` and `advance`.
    """

    program: str = ""
    model: str | None = None
    review: ReviewState | None = None
    pull_request: Publication | None = None
    advance: Advance | None = None


def decode(document: bytes | str | None, kind: type[T]) -> T | None:
    """Decode a JSON document. Return None if it is missing or has another shape."""
    try:
        return msgspec.json.decode(document or "", type=kind)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None
