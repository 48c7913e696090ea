"""The interface to one repository on a forge (GitHub, Gitea or Forgejo), and its data types.

Writes are never retried automatically, because a write whose response was lost could be applied twice. After
`ForgeUnavailable`, the caller must check whether its write took effect.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Final, Literal, Protocol

from msgspec import Struct

from tessera.repository.config import Strategy

UNKNOWN_AUTHOR: Final = "ghost"  # stands for a deleted account on both forges, and is never trusted
OWN_COMMENT: Final = "<!-- tessera"  # starts each comment that Tessera writes


class ForgeError(Exception):
    """A request to the forge failed. The message says what to do, and never contains the token."""


class ForgeUnavailable(ForgeError):
    """The forge is unreachable or has limited the rate of requests. A write may have taken effect."""

    def __init__(self, message: str, retry_seconds: float = 5.0) -> None:
        super().__init__(message)
        self.retry_seconds = retry_seconds


class ForgeNotFound(ForgeError):
    """The issue, comment or pull request does not exist, or has been deleted."""


class MergeRefused(ForgeError):
    """The pull request cannot be merged now: its head has moved, or the branch's rules are not met."""

    def __init__(self, message: str, *, is_behind: bool = False) -> None:
        super().__init__(message)
        self.is_behind = is_behind  # the rules require the branch to contain the latest target


class Issue(Struct, frozen=True):
    """An issue. Its text is untrusted unless its author is trusted."""

    number: int
    title: str
    body: str
    author: str
    is_open: bool
    labels: tuple[str, ...]
    url: str
    updated_at: str


class IssueLink(Struct, frozen=True):
    """A reference to an issue that another issue depends on."""

    repository: str  # OWNER/NAME
    number: int
    is_open: bool


# Gitea reports no state for a dependency that the token may not read, so it blocks until it is removed.
HIDDEN_ISSUE: Final = IssueLink("hidden/repository", 0, is_open=True)


class Comment(Struct, frozen=True):
    """A comment on an issue or a pull request, or on a line of a diff."""

    id: int
    author: str
    body: str
    created_at: str
    path: str | None = None
    line: int | None = None
    is_on_old_side: bool = False  # `line` counts in the file as it was before the pull request
    hunk: str = ""  # the part of the diff that ends at `line`
    reply_to: int | None = None  # the id of the line comment that began the thread


Verdict = Literal["approved", "changes_requested", "commented", "dismissed"]


class Review(Struct, frozen=True):
    """A submitted review. A dismissed one only replaces its author's earlier verdict."""

    id: int
    author: str
    verdict: Verdict
    commit: str
    body: str
    submitted_at: str
    comments: tuple[Comment, ...] = ()


# "held" waits for a person's approval. "not started" has ended without running, as at a spending limit.
CheckState = Literal["pending", "held", "passed", "skipped", "failed", "cancelled", "not started"]


class Check(Struct, frozen=True):
    """The latest result of one CI job on a commit, or of a workflow whose jobs are not all listed yet."""

    name: str
    state: CheckState
    summary: str = ""
    url: str = ""
    job_id: int | None = None  # if the forge itself ran the job


class Rules(Struct, frozen=True):
    """What the forge requires before it merges a pull request into a branch."""

    required_checks: tuple[str, ...] = ()  # the names of jobs
    has_globs: bool = False  # those names are patterns, as on Gitea
    approvals: int = 0
    methods: tuple[Strategy, ...] = ("merge", "squash", "rebase")
    has_merge_queue: bool = False

    def matches(self, required: str, name: str) -> bool:
        """Return True if the job called `name` is meant by `required`, one of `required_checks`."""
        return name == required or (self.has_globs and _matches_glob(name, required))


def _matches_glob(name: str, pattern: str) -> bool:
    """Match as Gitea does: like `fnmatch`, but with `{a,b}` for alternatives and backslash escapes."""
    if braces := re.fullmatch(r"(.*)(?<!\\)\{([^{}]*)\}(.*)", pattern):
        return any(_matches_glob(name, braces[1] + each + braces[3]) for each in braces[2].split(","))
    return fnmatchcase(name, re.sub(r"\\(.)", r"[\1]", pattern))


class QueueEntry(Struct, frozen=True):
    """The latest stay of a pull request in the forge's merge queue."""

    id: int  # differs each time that the pull request is added
    is_queued: bool  # False once it has been removed without being merged
    failed: tuple[Check, ...] = ()  # the jobs that failed in the queue, if it was removed
    reason: str = ""  # why it was removed, in the forge's words


class PullRequest(Struct, frozen=True):
    """A pull request from a branch of the same repository."""

    number: int
    url: str
    state: Literal["open", "closed", "merged"]
    author: str
    title: str
    body: str
    branch: str
    head: str  # the branch's commit
    into: str
    updated_at: str
    is_draft: bool = False
    merge_commit: str | None = None  # once it is merged
    merged_at: str | None = None
    merged_by: str | None = None  # may be missing in a list


class Forge(Protocol):
    """A repository on a forge. Methods are thread-safe, return all pages, and raise `ForgeError`."""

    @property
    def repository(self) -> str:
        """The repository's OWNER/NAME."""

    def login(self) -> str | None:
        """Return the name of the token's account, or None if the forge does not reveal it."""

    def is_own_account(self, login: str) -> bool:
        """Return True if the comments that this token writes appear under the name `login`."""

    def is_trusted(self, login: str) -> bool:
        """Return True if an account may push to the repository, or is listed in `trusted`."""

    def has_label(self, name: str) -> bool:
        """Return True if the repository or its organization has a label called `name`."""

    def open_issues(self, label: str) -> list[Issue]:
        """Return the open issues labelled `label`, oldest first and without pull requests."""

    def issue(self, number: int) -> Issue:
        """Return an issue."""

    def blocked_by(self, number: int) -> list[IssueLink]:
        """Return the issues that block issue `number`. Empty if the forge does not track this."""

    def reopened_at(self, number: int) -> str | None:
        """Return when an issue was last reopened, or None if it never was."""

    def close_issue(self, number: int) -> None:
        """Close an issue as completed."""

    def comments(self, number: int) -> list[Comment]:
        """Return the conversation of an issue or a pull request, oldest first."""

    def add_comment(self, number: int, body: str) -> Comment:
        """Comment on an issue or a pull request."""

    def edit_comment(self, comment_id: int, body: str) -> None:
        """Replace a comment's text."""

    def delete_comment(self, comment_id: int) -> None:
        """Delete a comment."""

    def open_pull_requests(self) -> list[PullRequest]:
        """Return the open pull requests, without those from forks."""

    def pull_request(self, number: int) -> PullRequest:
        """Return a pull request."""

    def find_pull_request(self, branch: str, into: str) -> PullRequest | None:
        """Return the newest pull request from a branch, in any state, even if the branch was deleted."""

    def create_pull_request(self, branch: str, into: str, title: str, body: str) -> PullRequest:
        """Open a pull request from `branch`, or return the pull request that is already open."""

    def edit_pull_request(self, number: int, title: str, body: str) -> None:
        """Replace a pull request's title and description."""

    def close_pull_request(self, number: int) -> None:
        """Close a pull request without merging it."""

    def reopen_pull_request(self, number: int) -> None:
        """Reopen a closed pull request whose branch still exists."""

    def checks(self, commit: str) -> list[Check]:
        """Return the CI jobs of a commit."""

    def log_end(self, check: Check, chars_max: int) -> str:
        """Return the end of a CI job's log, or an empty string if the forge has no log.

        If the log cannot be read, return a note that says why.
        """

    def reviews(self, number: int) -> list[Review]:
        """Return a pull request's reviews, oldest first."""

    def request_reviews(self, number: int, logins: Sequence[str]) -> None:
        """Ask accounts to review a pull request again. Skip those that the forge does not accept."""

    def rules(self, branch: str) -> Rules:
        """Return the rules for merging into `branch`, as far as the token may read them."""

    def merge(self, number: int, head: str, strategy: Strategy, message: str) -> bool:
        """Merge pull request `number`, or add it to the merge queue if its base branch has one.

        Return True if it is merged, and False if it is queued or the forge is still merging it. No rule is
        bypassed, whatever the token may do. Raise `MergeRefused`, with a reason that people can act on, if
        its branch has moved from the commit `head`, or if it has conflicts or fails the branch's rules.
        """

    def queue_entry(self, number: int) -> QueueEntry | None:
        """Return a pull request's latest stay in the merge queue, or None if it was never added."""

    def dequeue(self, number: int) -> bool:
        """Remove a pull request from the merge queue. Return False if the forge refuses."""

    def close(self) -> None:
        """Close the connections."""
