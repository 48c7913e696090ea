"""The adapter for GitHub and GitHub Enterprise. It uses GraphQL only for what the REST API lacks."""

from __future__ import annotations

import json
from collections import defaultdict
from functools import cached_property
from typing import Any, Final
from urllib.parse import quote

from msgspec.structs import replace

from tessera.core.runtime import Runtime
from tessera.repository import config
from tessera.repository.forges import documents, github_rules
from tessera.repository.forges.client import Client, Missing, Rejected
from tessera.repository.forges.github_checks import Checks
from tessera.repository.forges.github_merges import Merges
from tessera.repository.forges.model import (
    Check,
    Comment,
    ForgeNotFound,
    ForgeUnavailable,
    MergeRefused,
    PullRequest,
    QueueEntry,
    Review,
    Rules,
)
from tessera.repository.forges.rest import RestForge, first_match

_OPEN_ISSUES: Final = {"state": "open", "sort": "created", "direction": "asc"}
_LAST_REMOVAL: Final = (
    "timelineItems(last: 1, itemTypes: [REMOVED_FROM_MERGE_QUEUE_EVENT])"
    " { nodes { ... on RemovedFromMergeQueueEvent { reason beforeCommit { oid } } } }"
)


class GitHub(RestForge):
    """A repository on GitHub."""

    _ISSUE_FILTER = _OPEN_ISSUES
    _DEPENDENCIES = "dependencies/blocked_by"
    _EVENTS = "events"

    def __init__(self, client: Client, settings: config.Forge, runtime: Runtime) -> None:
        super().__init__(client, settings, runtime)
        self._checks = Checks(client, self._path)
        self._merges = Merges(client, self._path, runtime)
        self._is_app = False

    def login(self) -> str | None:
        """Return the name of the token's account, or None for the token of an App or of GitHub Actions."""
        try:
            return None if self._is_app else super().login()
        except Rejected as error:
            if error.status != 403:
                raise
            self._is_app = True
            return None

    def is_own_account(self, login: str) -> bool:
        """Return True if the comments that this token writes appear under the name `login`."""
        return login == (self.login() or self._app_login)

    def close_issue(self, number: int) -> None:
        """Close an issue as completed."""
        document = {"state": "closed", "state_reason": "completed"}
        self._client.write("PATCH", f"{self._path}/issues/{number}", document)

    def pull_request(self, number: int) -> PullRequest:
        """Return a pull request."""
        return self._with_merge_commit(super().pull_request(number))

    def find_pull_request(self, branch: str, into: str) -> PullRequest | None:
        """Return the newest pull request from a branch."""
        owner = self._repository().full_name.partition("/")[0]  # the filter does not follow a transfer
        query = {"state": "all", "head": f"{owner}:{branch}", "base": into}
        pulls = self._client.items(f"{self._path}/pulls", documents.PullRequest, query)
        found = first_match(sorted(pulls, key=lambda pull: -pull.number), branch, into)
        return found and self._with_merge_commit(found)

    def checks(self, commit: str) -> list[Check]:
        """Return the CI jobs of a commit."""
        return self._checks.of_commit(commit)

    def reviews(self, number: int) -> list[Review]:
        """Return a pull request's reviews with their line comments."""
        path = f"{self._path}/pulls/{number}"
        reviews = [each for each in self._client.items(f"{path}/reviews", documents.Review) if each.is_valid]
        comments: dict[int | None, list[documents.Comment]] = defaultdict(list)
        for comment in self._client.items(f"{path}/comments", documents.Comment) if reviews else ():
            comments[comment.pull_request_review_id].append(comment)
        return [
            review.converted([self._line_comment(each, review) for each in comments[review.id]])
            for review in reviews
        ]

    def queue_entry(self, number: int) -> QueueEntry | None:
        """Return a pull request's latest stay in the merge queue, or None if it was never added."""
        latest = {each.event: each for each in sorted(self._events(number), key=lambda each: each.id)}
        added = latest.get("added_to_merge_queue")
        removed = latest.get("removed_from_merge_queue")
        if added is None:
            return None
        if removed is None or removed.id < added.id or "merged" in latest:  # a merge also removes it
            return QueueEntry(added.id, is_queued=True)
        match self._query_pull_request(number, _LAST_REMOVAL):
            case {"data": {"repository": {"pullRequest": {"timelineItems": {"nodes": [dict(removal)]}}}}}:
                group = removal["beforeCommit"]  # what CI tested, whichever service it runs on
                checks = self.checks(group["oid"]) if group else []
                failed = tuple(check for check in checks if check.state in ("failed", "not started"))
                reason = (removal["reason"] or "").replace("_", " ").lower()
                return QueueEntry(added.id, is_queued=False, failed=failed, reason=reason)
        raise ForgeUnavailable(f"GitHub did not report why #{number} left the merge queue: try again later")

    def dequeue(self, number: int) -> bool:
        """Remove a pull request from the merge queue. Return False if GitHub refuses."""
        match self._query_pull_request(number, "id"):
            case {"data": {"repository": {"pullRequest": {"id": str(node)}}}}:
                fields = f"dequeuePullRequest(input: {{id: {json.dumps(node)}}}) {{ clientMutationId }}"
                return not self._query(fields, "mutation ").get("errors")
        return False

    def _read_rules(self, branch: str) -> Rules:
        return github_rules._merge_rules(self._client, self._path, branch)

    def _merge(self, pull: PullRequest, head: str, strategy: config.Strategy, title: str, body: str) -> bool:
        has_queue = self.rules(pull.into).has_merge_queue
        direct = {"sha": head, "merge_method": strategy, "commit_title": title, "commit_message": body}
        try:
            if has_queue:
                return self._merges.enqueue(pull, head)
            return self._merges.merge(pull, direct)
        except Missing:  # the server has no asynchronous merges
            if has_queue or self._needs_queue(pull.number):
                raise MergeRefused(
                    f"{pull.into} has a merge queue, which this version of GitHub does not let Tessera use:"
                    " add the pull request to the queue yourself"
                ) from None
        return self._merges.merge_synchronously(pull, direct)

    def _needs_queue(self, number: int) -> bool:
        """Return True if a pull request must use a merge queue, even one of classic branch protection."""
        match self._query_pull_request(number, "isMergeQueueEnabled"):
            case {"data": {"repository": {"pullRequest": {"isMergeQueueEnabled": is_enabled}}}}:
                return bool(is_enabled)
            case {"errors": [{"extensions": {"code": "undefinedField"}}]}:  # the server predates merge queues
                return False
        raise MergeRefused("GitHub did not reveal whether the branch has a merge queue")

    @cached_property
    def _app_login(self) -> str:
        """The name under which the token of an App or of GitHub Actions writes, such as `NAME[bot]`."""
        match self._query("viewer { login }"):
            case {"data": {"viewer": {"login": str(login)}}}:
                return login
        raise ForgeUnavailable("GitHub did not report the name of the token's App: try again later")

    def _query_pull_request(self, number: int, fields: str) -> dict[str, Any]:
        owner, name = map(json.dumps, self._repository().full_name.split("/"))
        pull_request = f"pullRequest(number: {number}) {{ {fields} }}"
        return self._query(f"repository(owner: {owner}, name: {name}) {{ {pull_request} }}")

    def _query(self, fields: str, operation: str = "") -> dict[str, Any]:
        """Send a GraphQL query. On GitHub Enterprise Server, that API is at /api/graphql, beside /api/v3."""
        return self._client.create("/../graphql", {"query": f"{operation}{{ {fields} }}"}, dict[str, Any])

    def _line_comment(self, comment: documents.Comment, review: documents.Review) -> Comment:
        """Convert a line comment. One of Copilot's gets the name under which Copilot submits its reviews."""
        line = comment.line or comment.original_line
        converted = comment.converted(line, is_on_old_side=comment.side == "LEFT")
        is_listed = comment.author.lower() in map(str.lower, self._settings.trusted)
        is_alias = comment.is_by_app and review.is_by_app and not is_listed
        return replace(converted, author=review.author) if is_alias else converted

    def _with_merge_commit(self, pull: PullRequest) -> PullRequest:
        """Add the merge commit if it is missing, as it is from API version 2026-03-10 on."""
        if pull.state != "merged" or pull.merge_commit:
            return pull
        commits = (each.commit_id for each in self._events(pull.number) if each.event == "merged")
        return replace(pull, merge_commit=next(commits, None))

    def _may_push(self, login: str) -> bool:
        path = f"{self._path}/collaborators/{quote(login, safe='')}/permission"
        try:
            return self._client.get(path, documents.Permission).may_push
        except ForgeNotFound:
            return False
