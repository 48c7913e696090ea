"""The adapter for GitHub and GitHub Enterprise. It uses only the REST API."""

from __future__ import annotations

import re
from collections import defaultdict
from contextlib import suppress
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from tessera.swarm.config import Strategy
from tessera.swarm.forges import documents
from tessera.swarm.forges.client import Rejected
from tessera.swarm.forges.model import Check, Comment, ForgeNotFound, MergeRefused, PullRequest, Review
from tessera.swarm.forges.rest import MERGE_WAITS_SECONDS, RestForge, first_match, latest_statuses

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
    check_suite: documents.Item | None = None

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


class _WorkflowRun(documents.Item, kw_only=True):
    workflow_id: int
    event: str
    check_suite_id: int | None = None


class _Mergeability(Struct):
    state: str
    mergeable_state: str


class GitHub(RestForge):
    """A repository on GitHub."""

    _ISSUE_FILTER = _OPEN_ISSUES
    _DEPENDENCIES = "dependencies/blocked_by"
    _EVENTS = "events"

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
        latest = self._without_superseded(commit, sorted(runs, key=lambda run: run.id))
        statuses = self._client.items(f"{path}/status", documents.Status, key="statuses")
        return [run.converted() for run in latest] + latest_statuses(statuses)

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
        self._require_mergeable(number)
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

    def _require_mergeable(self, number: int) -> None:
        """Raise `MergeRefused` unless the pull request is mergeable under the branch protection rules.

        GitHub's merge endpoint would silently skip those rules for an administrator's token.
        """
        for seconds in (*MERGE_WAITS_SECONDS, 0):
            found = self._client.get(f"{self._path}/pulls/{number}", _Mergeability)
            if found.state != "open" or found.mergeable_state != "unknown":
                break
            self._runtime.sleep(seconds)
        if (state := found.mergeable_state) not in ("clean", "has_hooks", "unstable"):
            reason = "the branch's rules are not met" if state == "blocked" else f"its merge state is {state}"
            raise MergeRefused(reason, is_behind=state == "behind")

    def _without_superseded(self, commit: str, runs: list[_CheckRun]) -> list[_CheckRun]:
        """Return only the latest run of each CI job. `runs` must be sorted oldest first.

        Jobs with the same name in different workflows count as different jobs.
        """
        newest = {run.name: run for run in runs}
        runs = [run for run in runs if run.conclusion != "cancelled" or run is newest[run.name]]
        if all(run.check_suite == newest[run.name].check_suite for run in runs):
            return list(newest.values())
        workflows: dict[int | None, object] = {}  # by check suite; each trigger of a workflow has its own
        with suppress(ForgeNotFound, Rejected):
            path, query = f"{self._path}/actions/runs", {"head_sha": commit}
            for each in self._client.items(path, _WorkflowRun, query, key="workflow_runs"):
                workflows[each.check_suite_id] = each.workflow_id, each.event
        latest = {}
        for run in runs:
            suite = run.check_suite.id if run.check_suite else None
            latest[workflows.get(suite, suite), run.name] = run
        return list(latest.values())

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
