"""The adapter for Gitea and Forgejo."""

from __future__ import annotations

from typing import Final
from urllib.parse import quote

from tessera.swarm.config import Strategy
from tessera.swarm.forges import documents
from tessera.swarm.forges.client import Rejected
from tessera.swarm.forges.model import Check, ForgeNotFound, MergeRefused, PullRequest, Review
from tessera.swarm.forges.rest import RestForge, first_match, latest_statuses

MERGE_WAITS_SECONDS: Final = (0.25, 0.5, 1.0, 2.0)  # for Gitea's background check for conflicts
_OPEN_ISSUES: Final = {"state": "open", "type": "issues"}


class _Owned(documents.Repository, kw_only=True):
    owner: documents.User


class Gitea(RestForge):
    """A repository on Gitea or Forgejo."""

    _ISSUE_FILTER = _OPEN_ISSUES
    _DEPENDENCIES = "dependencies"

    def close_issue(self, number: int) -> None:
        """Close an issue."""
        self._client.write("PATCH", f"{self._path}/issues/{number}", {"state": "closed"})

    def find_pull_request(self, branch: str, into: str) -> PullRequest | None:
        """Return the newest pull request from a branch."""
        pulls = self._client.items(f"{self._path}/pulls", documents.PullRequest, {"state": "all"})
        return first_match(pulls, branch, into)

    def checks(self, commit: str) -> list[Check]:
        """Return a commit's statuses, which include the jobs of Gitea Actions."""
        path = f"{self._path}/commits/{commit}/statuses"
        return latest_statuses(self._client.items(path, documents.Status, {"sort": "highestindex"}))

    def reviews(self, number: int) -> list[Review]:
        """Return a pull request's reviews with their line comments."""
        path = f"{self._path}/pulls/{number}/reviews"
        reviews = []
        for review in self._client.items(path, documents.Review):
            if review.is_valid:
                found = (
                    self._client.get(f"{path}/{review.id}/comments", list[documents.Comment])
                    if review.comments_count
                    else []
                )
                comments = [
                    comment.converted(comment.position or comment.original_position) for comment in found
                ]
                reviews.append(review.converted(comments))
        return reviews

    def merge(self, number: int, head: str, strategy: Strategy, message: str) -> None:
        """Merge a pull request if its branch is still at `head`."""
        title, _, body = message.partition("\n")
        document = {
            "Do": strategy,
            "head_commit_id": head,
            "MergeTitleField": title,
            "MergeMessageField": body.strip(),
        }
        waits = list(MERGE_WAITS_SECONDS)
        while True:
            try:
                self._client.write("POST", f"{self._path}/pulls/{number}/merge", document)
                return
            except Rejected as error:
                if error.status not in (405, 409):
                    raise
                if "try again later" not in error.reason.lower():
                    is_behind = "behind the base" in error.reason
                    raise MergeRefused(error.reason or str(error), is_behind=is_behind) from None
            if not waits:
                raise MergeRefused("the pull request has conflicts, or is still being checked for them")
            self.pull_request(number)  # Gitea checks an inactive pull request only when it is read
            self._runtime.sleep(waits.pop(0))

    def _may_push(self, login: str) -> bool:
        path = f"{self._path}/collaborators/{quote(login, safe='')}/permission"
        try:
            return self._client.get(path, documents.Permission).may_push
        except ForgeNotFound:
            return False
        except Rejected as error:
            if error.status != 403:
                raise
        owner = self._client.get(self._path, _Owned).owner.login.lower()
        assignees = {
            user.login.lower() for user in self._client.get(f"{self._path}/assignees", list[documents.User])
        }
        return owner in assignees and login.lower() in assignees
