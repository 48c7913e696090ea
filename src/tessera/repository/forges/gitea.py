"""The client for Gitea and Forgejo: what differs from the operations that `rest` shares with GitHub.

The CI jobs are called *checks*. `PushAccess` finds out who may push, which decides whose comments reach
agents.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Final
from urllib.parse import quote, urljoin

from msgspec import Struct
from msgspec.structs import replace

from tessera.repository.config import Strategy
from tessera.repository.forges import documents
from tessera.repository.forges.client import Client, Missing, Rejected
from tessera.repository.forges.documents import Item, Permission, User
from tessera.repository.forges.model import (
    Check,
    CheckState,
    Comment,
    MergeRefused,
    PullRequest,
    Review,
    Rules,
)
from tessera.repository.forges.rest import MERGE_WAITS_SECONDS, RestForge, first_match, latest_statuses

_OPEN_ISSUES: Final = {"state": "open", "type": "issues"}
_JOB_PAGE: Final = re.compile(r"/actions/runs/(\d+)/jobs/\d+$")
# Gitea Actions reports a cancelled job as failed and, in older versions, a skipped job as successful.
_JOB_STATES: Final[dict[str, CheckState]] = {"Has been cancelled": "cancelled", "Has been skipped": "skipped"}


class _Branch(Struct):
    required_approvals: int = 0
    enable_status_check: bool = False
    status_check_contexts: list[str] | None = None


class _Linked(documents.Item, kw_only=True):
    """A run or a job of Gitea Actions."""

    html_url: str = ""


class Gitea(RestForge):
    """A repository on Gitea or Forgejo."""

    _ISSUE_FILTER = _OPEN_ISSUES
    _DEPENDENCIES = "dependencies"
    _EVENTS = "timeline"

    def has_label(self, name: str) -> bool:
        """Return True if the repository or its organization has a label called `name`."""
        if super().has_label(name):
            return True
        try:
            return self._has_label(f"/orgs/{self._repository().full_name.partition('/')[0]}", name)
        except (Missing, Rejected):  # the owner is a person, or the token may not read organizations
            return bool(self.open_issues(name))

    def close_issue(self, number: int) -> None:
        """Close an issue."""
        self._client.write("PATCH", f"{self._path}/issues/{number}", {"state": "closed"})

    def find_pull_request(self, branch: str, into: str) -> PullRequest | None:
        """Return the open pull request from `branch` to `into`, or else the newest closed one, or None."""
        path = f"{self._path}/pulls"
        try:  # this finds the oldest one, but the list has no filter and is slow
            oldest = self._client.get(f"{path}/{quote(into, safe='')}/{quote(branch)}", documents.PullRequest)
            if oldest.state == "open" and (found := first_match([oldest], branch, into)):
                return found
        except Missing as error:
            if error.reason:  # a server without this route gives none
                return None
        return first_match(self._client.items(path, documents.PullRequest, {"state": "all"}), branch, into)

    def checks(self, commit: str) -> list[Check]:
        """Return a commit's statuses, which include the jobs of Gitea Actions."""
        path = f"{self._path}/commits/{commit}/statuses"
        checks = latest_statuses(self._client.items(path, documents.Status, {"sort": "highestindex"}))
        return [self._with_job(check, commit) for check in checks]

    def reviews(self, number: int) -> list[Review]:
        """Return a pull request's reviews with their line comments."""
        path = f"{self._path}/pulls/{number}/reviews"
        reviews = [review for review in self._client.items(path, documents.Review) if review.is_valid]
        comments = {
            each.id: self._line_comments(f"{path}/{each.id}") for each in reviews if each.comments_count
        }
        threads = _threads([comment for listed in comments.values() for comment in listed])
        return [
            review.converted(
                [replace(each, reply_to=threads[each.id]) for each in comments.get(review.id, ())]
            )
            for review in reviews
        ]

    def queue_entry(self, number: int) -> None:
        """Return None, because Gitea has no merge queue."""

    def dequeue(self, number: int) -> bool:
        """Return False, because Gitea has no merge queue."""
        return False

    def _read_rules(self, branch: str) -> Rules:
        protection = _Branch()
        with suppress(Missing, Rejected):
            protection = self._client.get(f"{self._path}/branches/{quote(branch)}", _Branch)
        return Rules(
            required_checks=tuple(protection.status_check_contexts or ())
            if protection.enable_status_check
            else (),
            has_globs=True,
            approvals=protection.required_approvals,
            methods=self._repository().merge_methods,
        )

    def _merge(self, pull: PullRequest, head: str, strategy: Strategy, title: str, body: str) -> bool:
        document = {
            "Do": strategy,
            "head_commit_id": head,
            "MergeTitleField": title,
            "MergeMessageField": body,
        }
        waits = list(MERGE_WAITS_SECONDS)
        while True:
            try:
                self._client.write("POST", f"{self._path}/pulls/{pull.number}/merge", document)
                return True
            except Rejected as error:
                if error.status not in (405, 409):
                    raise
                if "try again later" not in error.reason.lower():
                    is_behind = "behind the base" in error.reason
                    raise MergeRefused(error.reason or str(error), is_behind=is_behind) from None
            if not waits:
                raise MergeRefused("the pull request has conflicts, or is still being checked for them")
            self.pull_request(pull.number)  # Gitea checks an inactive pull request only when it is read
            self._runtime.sleep(waits.pop(0))

    def _may_push(self, login: str) -> bool:
        return PushAccess(self._client, self._path).may_push(login)

    def _open_log(self, check: Check) -> AbstractContextManager[Iterator[bytes]] | None:
        if check.job_id is None and (page := self._job_page(check)):  # works if the repository is public
            return self._client.download_public(f"/{self._repository().full_name}{page[0]}/logs")
        return super()._open_log(check)

    def _line_comments(self, review_path: str) -> list[Comment]:
        comments = self._client.get(f"{review_path}/comments", list[documents.Comment])
        # A reply is filed under the review that it answers, so the review's author may not be the comment's.
        return [
            each.converted(each.position or each.original_position, is_on_old_side=not each.position)
            for each in comments
        ]

    def _with_job(self, check: Check, commit: str) -> Check:
        """Return `check` with extra details if it is a Gitea Actions job.

        Its URL is made absolute. A failed check also gets its `job_id`, which is needed to download the log.
        """
        page = self._job_page(check)
        if page is None:
            return check
        url = urljoin(self._settings.address.root, check.url)
        check = replace(check, url=url, state=_JOB_STATES.get(check.summary, check.state))
        if check.state != "failed":
            return check
        # The link has the run's number. That can equal its id, and Gitea 1.25 lists runs only for the owner.
        run_id = int(page[1])
        path = f"{self._path}/actions/runs"
        with suppress(Missing, Rejected):
            runs = self._client.items(path, _Linked, {"head_sha": commit}, key="workflow_runs")
            run_id = next((run.id for run in runs if run.html_url.endswith(f"/runs/{page[1]}")), run_id)
        with suppress(Missing, Rejected):
            jobs = self._client.items(f"{path}/{run_id}/jobs", _Linked, key="jobs")
            return replace(
                check, job_id=next((job.id for job in jobs if job.html_url.endswith(page[0])), None)
            )
        return check

    def _job_page(self, check: Check) -> re.Match[str] | None:
        """Return a regex match with the run number if `check` links to a Gitea Actions job.

        Return None for any other URL, including the URLs of other servers.
        """
        is_own = check.url.startswith(("/", f"{self._settings.address.root}/"))
        return _JOB_PAGE.search(check.url) if is_own else None


def _threads(comments: list[Comment]) -> dict[int, int | None]:
    """Map each line comment's id to that of the first earlier comment on its line, or to None."""
    first: dict[object, int] = {}
    threads = {}
    for each in sorted(comments, key=lambda comment: comment.id):
        start = first.setdefault((each.path, each.line, each.is_on_old_side), each.id)
        threads[each.id] = None if start == each.id else start
    return threads


class _Repository(Struct):
    owner: User


class _Team(Item, kw_only=True):
    permission: str = ""
    units_map: dict[str, str] | None = None

    @property
    def may_push(self) -> bool:
        is_admin = self.permission in ("admin", "owner")
        return is_admin or Permission((self.units_map or {}).get("repo.code", "")).may_push


class _Membership(Struct):
    is_owner: bool = False


class PushAccess:
    """Finds out which accounts may push to a Gitea repository.

    Gitea shows another account's permissions only to administrators. Without admin rights, this takes two
    steps. It first lists the accounts to which issues can be assigned. That list includes read-only team
    members, so it then confirms write access from team or ownership data.
    """

    def __init__(self, client: Client, path: str) -> None:
        self._client = client
        self._path = path

    def may_push(self, login: str) -> bool:
        """Return True if an account certainly has write access."""
        name = quote(login, safe="")
        with _unless_hidden():  # this reports only `read` for a team that has permissions per section
            if self._client.get(f"{self._path}/collaborators/{name}/permission", Permission).may_push:
                return True
        assignees = self._client.get(f"{self._path}/assignees", list[User])
        if login.lower() not in (user.login.lower() for user in assignees):
            return False
        teams = self._teams()
        if teams is not None and all(team.may_push for team in teams):
            return True
        with _unless_hidden():
            owner = self._client.get(self._path, _Repository).owner.login
            if self._client.get(f"/users/{name}/orgs/{owner}/permissions", _Membership).is_owner:
                return True
        for team in teams or ():
            with _unless_hidden():  # only a team's members and the organization's owners may ask
                if team.may_push and self._client.get(f"/teams/{team.id}/members/{name}", User):
                    return True
        return False

    def is_complete(self) -> bool:
        """Return True if the token can see enough to identify every account with write access."""
        teams = self._teams()
        return teams is not None and all(team.may_push for team in teams)

    def _teams(self) -> list[_Team] | None:
        """Return the teams with access to the repository, or None if the token cannot list them."""
        with _unless_hidden():
            try:
                return self._client.get(f"{self._path}/teams", list[_Team])
            except Rejected as error:
                if error.status != 405:
                    raise
                return []  # the owner is a person
        return None


@contextmanager
def _unless_hidden() -> Iterator[None]:
    """Context manager that suppresses the API's "forbidden" and "not found" errors."""
    try:
        yield
    except Missing:
        pass
    except Rejected as error:
        if error.status != 403:
            raise
