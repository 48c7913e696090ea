"""The JSON responses that GitHub and Gitea share, and their conversion to `forges.model` types."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from tessera.repository.config import Strategy
from tessera.repository.forges import model


class Item(Struct, kw_only=True):
    """Base class for API objects that have an id, by which paginated results are deduplicated."""

    id: int


class User(Item, kw_only=True):
    """An account."""

    login: str
    type: str = ""  # GitHub only


class Authored(Item, kw_only=True):
    """Base class for API objects with an author and a body, such as issues and comments."""

    user: User | None = None
    body: str | None = None
    original_author: str | None = None  # Gitea attributes an imported text to the account that imported it

    @property
    def author(self) -> str:
        """The author's login.

        This is `UNKNOWN_AUTHOR` if the account was deleted or the content was migrated from another forge.
        """
        if self.user is None or self.original_author or self.user.login.lower() == model.UNKNOWN_AUTHOR:
            return model.UNKNOWN_AUTHOR
        return self.user.login

    @property
    def is_by_app(self) -> bool:
        """True if the author is a GitHub App."""
        return self.user is not None and self.user.type == "Bot"


class Permissions(Struct):
    """What the token's account may do in a repository."""

    admin: bool = False
    push: bool = False


class Repository(Item, kw_only=True):
    """A repository."""

    full_name: str
    default_branch: str = ""
    private: bool = False
    archived: bool = False
    has_actions: bool = False  # Gitea only
    has_issues: bool = True
    has_pull_requests: bool = True
    permissions: Permissions | None = None
    allow_squash_merge: bool = True
    allow_merge_commit: bool = True  # GitHub
    allow_rebase_merge: bool = True
    allow_merge_commits: bool = True  # Gitea
    allow_rebase: bool = True

    @property
    def merge_methods(self) -> tuple[Strategy, ...]:
        """The merge methods that the settings allow, as far as the token can see them."""
        allowed: dict[Strategy, bool] = {
            "merge": self.allow_merge_commit and self.allow_merge_commits,
            "squash": self.allow_squash_merge,
            "rebase": self.allow_rebase_merge and self.allow_rebase,
        }
        return tuple(method for method in allowed if allowed[method])


class Permission(Struct):
    """An account's role in a repository."""

    permission: str

    @property
    def may_push(self) -> bool:
        """True if this permission level allows pushing to the repository."""
        return self.permission in ("write", "maintain", "admin", "owner")


class Label(Item, kw_only=True):
    """A label of an issue or a repository."""

    id: int = 0
    name: str = ""


class Issue(Authored, kw_only=True):
    """An issue, or a pull request in a list of issues."""

    number: int
    title: str
    state: str
    html_url: str
    updated_at: str
    labels: list[Label | str] | None = None
    pull_request: object = None

    @property
    def repository_name(self) -> str:
        """The OWNER/NAME of the issue's repository."""
        return "/".join(self.html_url.split("/")[-4:-2])

    def converted(self) -> model.Issue:
        """Convert this API response to a forge-independent `model.Issue`."""
        labels = tuple(label if isinstance(label, str) else label.name for label in self.labels or ())
        return model.Issue(
            number=self.number,
            title=self.title,
            body=self.body or "",
            author=self.author,
            is_open=self.state == "open",
            labels=labels,
            url=self.html_url,
            updated_at=self.updated_at,
        )


class Event(Item, kw_only=True):
    """An entry in an issue's history."""

    created_at: str
    event: str = ""  # GitHub
    type: str = ""  # Gitea
    commit_id: str | None = None

    @property
    def is_reopening(self) -> bool:
        """True if the issue was reopened."""
        return self.event == "reopened" or self.type == "reopen"


class Comment(Authored, kw_only=True):
    """A comment on an issue, on a pull request, or on a line of a pull request's diff."""

    created_at: str
    minimized: object = None  # GitHub's reason, if a person has hidden it
    path: str | None = None
    pull_request_review_id: int | None = None
    diff_hunk: str = ""
    in_reply_to_id: int | None = None  # GitHub
    side: str | None = None  # GitHub
    line: int | None = None  # GitHub; missing if the line has changed since
    original_line: int | None = None
    position: int | None = None  # Gitea's line in the new file. On GitHub, an offset in the diff
    original_position: int | None = None  # Gitea's line in the old file

    def converted(self, line: int | None = None, *, is_on_old_side: bool = False) -> model.Comment:
        """Convert this API response to a forge-independent `model.Comment`."""
        return model.Comment(
            id=self.id,
            author=self.author,
            body=self.body or "",
            created_at=self.created_at,
            path=self.path,
            line=line or None,
            is_on_old_side=is_on_old_side,
            hunk=self.diff_hunk,
            reply_to=self.in_reply_to_id,
        )


_VERDICTS: Final[dict[str, model.Verdict]] = {
    "DISMISSED": "dismissed",
    "APPROVED": "approved",
    "CHANGES_REQUESTED": "changes_requested",
    "REQUEST_CHANGES": "changes_requested",
    "COMMENTED": "commented",
    "COMMENT": "commented",
}


class Review(Authored, kw_only=True):
    """A pull request review. It may also be an unsubmitted draft, or only a request for a review."""

    state: str
    commit_id: str | None = None
    submitted_at: str | None = None
    dismissed: bool = False
    comments_count: int = 0  # Gitea only

    @property
    def is_valid(self) -> bool:
        """True if the review has been submitted."""
        return self.state in _VERDICTS

    def converted(self, comments: list[model.Comment]) -> model.Review:
        """Convert this API response to a forge-independent `model.Review`. `is_valid` must be True."""
        return model.Review(
            id=self.id,
            author=self.author,
            verdict="dismissed" if self.dismissed else _VERDICTS[self.state],
            commit=self.commit_id or "",
            body=self.body or "",
            submitted_at=self.submitted_at or "",
            comments=tuple(sorted(comments, key=lambda comment: comment.id)),
        )


class Branch(Struct):
    """The head or the base of a pull request."""

    ref: str
    sha: str
    label: str | None = None
    repo: Item | None = None  # missing if the fork has been deleted

    @property
    def name(self) -> str:
        """The branch's name. For a deleted branch, Gitea reports it in `label` instead of `ref`."""
        return self.label if self.label and self.ref.startswith("refs/pull/") else self.ref


class PullRequest(Authored, kw_only=True):
    """A pull request."""

    number: int
    title: str
    state: str
    html_url: str
    updated_at: str
    head: Branch
    base: Branch
    draft: bool | None = None
    merged_at: str | None = None
    merge_commit_sha: str | None = None  # before the merge, GitHub reports a trial merge here
    merged_by: User | None = None

    @property
    def is_from_fork(self) -> bool:
        """True if the branch is in another repository."""
        return self.head.repo is None or self.head.repo != self.base.repo

    def converted(self) -> model.PullRequest:
        """Convert this API response to a forge-independent `model.PullRequest`."""
        return model.PullRequest(
            number=self.number,
            url=self.html_url,
            state="merged" if self.merged_at else "open" if self.state == "open" else "closed",
            author=self.author,
            title=self.title,
            body=self.body or "",
            branch=self.head.name,
            head=self.head.sha,
            into=self.base.name,
            updated_at=self.updated_at,
            is_draft=bool(self.draft),
            merge_commit=self.merge_commit_sha if self.merged_at else None,
            merged_at=self.merged_at,
            merged_by=self.merged_by.login if self.merged_by else None,
        )


_STATUS_STATES: Final[dict[str, model.CheckState]] = {
    "success": "passed",
    "warning": "passed",
    "skipped": "skipped",
    "failure": "failed",
    "error": "failed",
}


class Status(Item, kw_only=True):
    """A commit status."""

    context: str
    state: str = ""  # GitHub
    status: str = ""  # Gitea
    description: str | None = None
    target_url: str | None = None

    def converted(self) -> model.Check:
        """Convert this commit status to a forge-independent `model.Check`."""
        return model.Check(
            name=self.context,
            state=_STATUS_STATES.get(self.state or self.status, "pending"),
            summary=self.description or "",
            url=self.target_url or "",
        )
