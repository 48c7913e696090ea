"""The adapter for GitHub and GitHub Enterprise. It uses only the REST API."""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from tessera.swarm.config import Strategy
from tessera.swarm.forges import documents
from tessera.swarm.forges.client import Rejected
from tessera.swarm.forges.model import Check, Comment, ForgeNotFound, MergeRefused, PullRequest, Review
from tessera.swarm.forges.rest import RestForge, first_match, latest_statuses

# If a branch must be up to date and is not, GitHub reports its required checks as missing.
_BEHIND: Final = re.compile(r"required status check.* expected|out of date|not up to date", re.IGNORECASE)
_OPEN_ISSUES: Final = {"state": "open", "sort": "created", "direction": "asc"}


class _App(Struct):
    slug: str = ""


class _Output(Struct):
    title: str | None = None
    summary: str | None = None


class _CheckRun(documents.Item, kw_only=True):
    name: str
    status: str
    conclusion: str | None = None
    html_url: str | None = None
    output: _Output | None = None
    app: _App | None = None

    def converted(self) -> Check:
        is_pending = self.status != "completed" or self.conclusion in ("action_required", "stale")
        has_passed = self.conclusion in ("success", "neutral", "skipped")
        output = self.output or _Output()
        return Check(
            name=self.name,
            state="pending" if is_pending else "passed" if has_passed else "failed",
            summary="\n".join(filter(None, (output.title, output.summary))) or self.conclusion or "",
            url=self.html_url or "",
            job_id=self.id if self.app and self.app.slug == "github-actions" else None,
        )


class GitHub(RestForge):
    """A repository on GitHub."""

    _ISSUE_FILTER = _OPEN_ISSUES
    _DEPENDENCIES = "dependencies/blocked_by"

    def close_issue(self, number: int) -> None:
        """Close an issue as completed."""
        document = {"state": "closed", "state_reason": "completed"}
        self._client.write("PATCH", f"{self._path}/issues/{number}", document)

    def find_pull_request(self, branch: str, into: str) -> PullRequest | None:
        """Return the newest pull request from a branch."""
        owner = self._repository().full_name.partition("/")[0]  # the filter does not follow a transfer
        query = {"state": "all", "head": f"{owner}:{branch}", "base": into}
        pulls = self._client.items(f"{self._path}/pulls", documents.PullRequest, query)
        return first_match(sorted(pulls, key=lambda pull: -pull.number), branch, into)

    def checks(self, commit: str) -> list[Check]:
        """Return a commit's check runs and statuses."""
        path = f"{self._path}/commits/{commit}"
        runs = self._client.items(f"{path}/check-runs", _CheckRun, key="check_runs")
        latest = {run.name: run for run in sorted(runs, key=lambda run: run.id)}
        statuses = self._client.items(f"{path}/status", documents.Status, key="statuses")
        return [run.converted() for run in latest.values()] + latest_statuses(statuses)

    def reviews(self, number: int) -> list[Review]:
        """Return a pull request's reviews with their line comments."""
        path = f"{self._path}/pulls/{number}"
        reviews = [each for each in self._client.items(f"{path}/reviews", documents.Review) if each.is_valid]
        comments: dict[int | None, list[Comment]] = defaultdict(list)
        for comment in self._client.items(f"{path}/comments", documents.Comment) if reviews else ():
            line = comment.line or comment.original_line
            comments[comment.pull_request_review_id].append(comment.converted(line))
        return [review.converted(comments[review.id]) for review in reviews]

    def merge(self, number: int, head: str, strategy: Strategy, message: str) -> None:
        """Merge a pull request if its branch is still at `head`."""
        title, _, body = message.partition("\n")
        document = {
            "sha": head,
            "merge_method": strategy,
            "commit_title": title,
            "commit_message": body.strip(),
        }
        try:
            self._client.write("PUT", f"{self._path}/pulls/{number}/merge", document)
        except Rejected as error:
            if error.status in (405, 409, 422):
                is_behind = bool(_BEHIND.search(error.reason))
                raise MergeRefused(error.reason or str(error), is_behind=is_behind) from None
            raise

    def _check_features(self, repository: documents.Repository) -> list[str]:
        if self._settings.pull_requests:
            try:
                self.checks(quote(repository.default_branch))
            except Rejected as error:
                if error.status == 403:  # other codes mean that the repository is empty
                    raise
        return []

    def _may_push(self, login: str) -> bool:
        path = f"{self._path}/collaborators/{quote(login, safe='')}/permission"
        try:
            return self._client.get(path, documents.Permission).may_push
        except ForgeNotFound:
            return False
