"""The operations that are the same on GitHub and Gitea, the services (*forges*) that host repositories.

`github` and `gitea` subclass `RestForge`. Responses are decoded as `documents`, and returned as the types of
`model`.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import strip_escapes
from tessera.core.timestamps import instant_us
from tessera.repository import config
from tessera.repository.forges import documents
from tessera.repository.forges.client import Client, Query, Rejected
from tessera.repository.forges.model import (
    HIDDEN_ISSUE,
    OWN_COMMENT,
    UNKNOWN_AUTHOR,
    Check,
    Comment,
    ForgeError,
    ForgeNotFound,
    ForgeUnavailable,
    Issue,
    IssueLink,
    MergeRefused,
    PullRequest,
    Rules,
)

TRUST_US: Final = 300 * SECOND_US  # how long it takes for a change of an account's access to be noticed
RULES_US: Final = 300 * SECOND_US  # how long a branch's rules are cached
LOG_TRIES: Final = 4
MERGE_WAITS_SECONDS: Final = (0.25, 0.5, 1.0, 2.0)  # for the forge's background check for conflicts
TITLE_CHARS_MAX: Final = 255
BODY_CHARS_MAX: Final = 65_000
LOG_LINE_BYTES_MAX: Final = 2_000
_LOG_TIMESTAMP: Final = re.compile(r"^\ufeff?\d{4}-\d\d-\d\dT[\d:.]+Z ?")
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f]")
# What the runners of GitHub and Gitea print when a step fails, and when they begin to clean up.
_STEP_FAILED: Final = re.compile(r"##\[error\]|\s*❌\s+Failure - |exitcode '\d+': failure")
_CLEAN_UP: Final = re.compile(r"Post job cleanup\.|Cleaning up orphan processes|\s*⭐\s+Run Post ")
_LOG_GROUP: Final = re.compile(r"^(?:##\[(?:end)?group\]|::(?:end)?group::)")


class RestForge(ABC):
    """The base class of the GitHub and Gitea clients, which implement the `Forge` protocol."""

    # Set by each subclass: the query for open issues, and the ends of two API paths below an issue
    _ISSUE_FILTER: Query
    _DEPENDENCIES: str
    _EVENTS: str

    def __init__(self, client: Client, settings: config.Forge, runtime: Runtime) -> None:
        self.repository = settings.address.repository
        self._client = client
        self._settings = settings
        self._runtime = runtime
        self._path = f"/repos/{self.repository}"
        self._login: str | None = None
        self._log_failures: Counter[Check] = Counter()
        self._trust: dict[str, bool] = {}
        self._trust_until_us = 0
        self._rules: dict[str, tuple[int, Rules]] = {}  # by branch, with the time at which they expire

    @abstractmethod
    def find_pull_request(self, branch: str, into: str) -> PullRequest | None:
        """Return the newest pull request from a branch."""

    @abstractmethod
    def _may_push(self, login: str) -> bool:
        """Return True only if the forge confirms that an account has write access."""

    @abstractmethod
    def _read_rules(self, branch: str) -> Rules:
        """Request a branch's rules from the forge."""

    @abstractmethod
    def _merge(self, pull: PullRequest, head: str, strategy: config.Strategy, title: str, body: str) -> bool:
        """Ask the forge to merge a pull request with a commit message. Return True if it is merged."""

    def login(self) -> str | None:
        """Return the name of the token's account."""
        self._login = self._login or self._client.get("/user", documents.User).login
        return self._login

    def is_own_account(self, login: str) -> bool:
        """Return True if the comments that this token writes appear under the name `login`."""
        return login == self.login()

    def is_trusted(self, login: str) -> bool:
        """Return True if an account may push to the repository, or is listed in `trusted`."""
        name = login.lower()
        if name in ("", UNKNOWN_AUTHOR):
            return False
        if name in map(str.lower, self._settings.trusted):
            return True
        now = self._runtime.elapsed_us()
        if now >= self._trust_until_us:
            self._trust = {}
            self._trust_until_us = now + TRUST_US
        trust = self._trust
        if name not in trust:
            trust[name] = self._may_push(name)
        return trust[name]

    def has_label(self, name: str) -> bool:
        """Return True if the repository has a label called `name`."""
        return self._has_label(self._path, name)

    def open_issues(self, label: str) -> list[Issue]:
        """Return the open issues labelled `label`."""
        query = {**self._ISSUE_FILTER, **({} if "," in label else {"labels": label})}
        listed = self._client.items(f"{self._path}/issues", documents.Issue, query)
        issues = [issue.converted() for issue in listed if issue.pull_request is None]
        # Gitea ignores the filter if the label does not exist.
        labelled = (issue for issue in issues if label.lower() in map(str.lower, issue.labels))
        return sorted(labelled, key=lambda issue: issue.number)

    def issue(self, number: int) -> Issue:
        """Return an issue. Raise `ForgeNotFound` if it has moved to another repository."""
        issue = self._client.get(f"{self._path}/issues/{number}", documents.Issue)
        if self._configured_name(issue.repository_name) != self.repository:
            raise ForgeNotFound(
                f"cannot read issue {number} of {self.repository}: it has moved to {issue.repository_name}"
            )
        return issue.converted()

    def blocked_by(self, number: int) -> list[IssueLink]:
        """Return the issues on which an issue depends."""
        path = f"{self._path}/issues/{number}/{self._DEPENDENCIES}"
        try:
            issues = list(self._client.items(path, documents.Issue))
        except ForgeNotFound:  # dependencies are disabled, or the server predates them
            return []
        return [
            IssueLink(self._configured_name(issue.repository_name), issue.number, issue.state == "open")
            if issue.number
            else HIDDEN_ISSUE
            for issue in issues
        ]

    def reopened_at(self, number: int) -> str | None:
        """Return when an issue was last reopened."""
        times = (event.created_at for event in self._events(number) if event.is_reopening)
        return max(times, key=instant_us, default=None)

    def comments(self, number: int) -> list[Comment]:
        """Return the conversation of an issue or a pull request. A hidden instruction counts as deleted."""
        listed = self._client.items(f"{self._path}/issues/{number}/comments", documents.Comment)
        return [comment.converted() for comment in listed if not self._is_withdrawn(comment)]

    def _is_withdrawn(self, comment: documents.Comment) -> bool:
        # Tessera's own comments are its records, and untrusted ones reveal what a reply quotes.
        is_own = (comment.body or "").startswith(OWN_COMMENT)
        return comment.minimized is not None and not is_own and self.is_trusted(comment.author)

    def add_comment(self, number: int, body: str) -> Comment:
        """Comment on an issue or a pull request."""
        path = f"{self._path}/issues/{number}/comments"
        return self._client.create(path, {"body": _shortened(body)}, documents.Comment).converted()

    def edit_comment(self, comment_id: int, body: str) -> None:
        """Replace a comment's text."""
        self._client.write("PATCH", f"{self._path}/issues/comments/{comment_id}", {"body": _shortened(body)})

    def delete_comment(self, comment_id: int) -> None:
        """Delete a comment."""
        self._client.write("DELETE", f"{self._path}/issues/comments/{comment_id}")

    def open_pull_requests(self) -> list[PullRequest]:
        """Return the open pull requests, without those from forks."""
        listed = self._client.items(f"{self._path}/pulls", documents.PullRequest, {"state": "open"})
        return [pull.converted() for pull in listed if not pull.is_from_fork]

    def pull_request(self, number: int) -> PullRequest:
        """Return a pull request."""
        return self._client.get(f"{self._path}/pulls/{number}", documents.PullRequest).converted()

    def create_pull_request(self, branch: str, into: str, title: str, body: str) -> PullRequest:
        """Open a pull request from `branch`, or return the pull request that is already open."""
        document = {"head": branch, "base": into, "title": title[:TITLE_CHARS_MAX], "body": _shortened(body)}
        try:
            return self._client.create(f"{self._path}/pulls", document, documents.PullRequest).converted()
        except Rejected as error:
            if error.status in (409, 422):
                for pull in self.open_pull_requests():
                    if (pull.branch, pull.into) == (branch, into):
                        return pull
            raise

    def edit_pull_request(self, number: int, title: str, body: str) -> None:
        """Replace a pull request's title and description."""
        document = {"title": title[:TITLE_CHARS_MAX], "body": _shortened(body)}
        self._client.write("PATCH", f"{self._path}/pulls/{number}", document)

    def close_pull_request(self, number: int) -> None:
        """Close a pull request, unless it is already closed or merged."""
        if self.pull_request(number).state == "open":
            self._client.write("PATCH", f"{self._path}/pulls/{number}", {"state": "closed"})

    def reopen_pull_request(self, number: int) -> None:
        """Reopen a closed pull request."""
        self._client.write("PATCH", f"{self._path}/pulls/{number}", {"state": "open"})

    def request_reviews(self, number: int, logins: Sequence[str]) -> None:
        """Ask accounts to review a pull request again. Skip those that the forge does not accept."""
        path = f"{self._path}/pulls/{number}/requested_reviewers"
        for login in logins:  # one unacceptable account would fail a request for all of them
            with suppress(ForgeNotFound, Rejected):
                self._client.write("POST", path, {"reviewers": [login]})

    def rules(self, branch: str) -> Rules:
        """Return the rules for merging into `branch`, which may be up to `RULES_US` old."""
        now = self._runtime.elapsed_us()
        cached = self._rules.get(branch)
        if cached is None or now >= cached[0]:
            cached = self._rules[branch] = now + RULES_US, self._read_rules(branch)
        return cached[1]

    def merge(self, number: int, head: str, strategy: config.Strategy, message: str) -> bool:
        """Merge or enqueue a pull request if its branch is still at `head`. Return True if it is merged."""
        pull = self.pull_request(number)
        title, _, body = message.partition("\n")
        if strategy == "squash":
            title = f"{pull.title.removesuffix(f' (#{number})')} (#{number})"
        try:
            _require_method(self.rules(pull.into), strategy)
            return self._merge(pull, head, strategy, title, body.strip())
        except MergeRefused:
            self._rules.pop(pull.into, None)  # they may have changed, or a person is about to change them
            raise

    def log_end(self, check: Check, chars_max: int) -> str:
        """Return the end of a CI job's log, or an empty string if the log is missing or has expired.

        If the log cannot be read, return a note that says why. During an outage, raise `ForgeUnavailable` so
        that the caller retries. Once `LOG_TRIES` calls for the same job have failed, return the note instead.
        """
        try:
            log = self._open_log(check)
            if log is None:
                return ""
            with log as chunks:
                return end_of_log(chunks, chars_max)
        except ForgeNotFound:
            return ""
        except ForgeError as error:
            if isinstance(error, ForgeUnavailable):  # a firewall may block the log's host permanently
                self._log_failures[check] += 1
                if self._log_failures[check] < LOG_TRIES:
                    raise
            return f"[The log is not available: {error}]"[:chars_max]

    def close(self) -> None:
        """Close the connections."""
        self._client.close()

    def _open_log(self, check: Check) -> AbstractContextManager[Iterator[bytes]] | None:
        path = f"{self._path}/actions/jobs/{check.job_id}/logs"
        return None if check.job_id is None else self._client.download(path)

    def _has_label(self, owner_path: str, name: str) -> bool:
        labels = self._client.items(f"{owner_path}/labels", documents.Label)
        return any(label.name.lower() == name.lower() for label in labels)

    def _events(self, number: int) -> Iterator[documents.Event]:
        return self._client.items(f"{self._path}/issues/{number}/{self._EVENTS}", documents.Event)

    def _repository(self) -> documents.Repository:
        return self._client.get(self._path, documents.Repository)

    def _configured_name(self, repository: str) -> str:
        """Normalize an OWNER/NAME from the API to the spelling in Tessera's configuration.

        The API may use different capitalization, or a new name after a rename. The name of any other
        repository is returned unchanged.
        """
        name = repository.lower()
        is_same = name == self.repository.lower() or name == self._repository().full_name.lower()
        return self.repository if is_same else repository


def first_match(pulls: Iterable[documents.PullRequest], branch: str, into: str) -> PullRequest | None:
    """Return the first of `pulls` that merges `branch` into `into`, ignoring those from forks."""
    own = (pull.converted() for pull in pulls if not pull.is_from_fork)
    return next((pull for pull in own if (pull.branch, pull.into) == (branch, into)), None)


def latest_statuses(statuses: Iterable[documents.Status]) -> list[Check]:
    """Return the newest commit status for each CI job name."""
    latest = {status.context: status for status in sorted(statuses, key=lambda status: status.id)}
    return [status.converted() for status in latest.values()]


def _require_method(rules: Rules, strategy: config.Strategy) -> None:
    if strategy not in rules.methods and not rules.has_merge_queue:  # a queue has its own method
        raise MergeRefused(
            f"the merge method {strategy} is disabled (allowed: {', '.join(rules.methods) or 'none'}):"
            " enable it in the repository's settings, or change `strategy` under [landing]"
        )


def _shortened(body: str) -> str:
    """Cut the middle out of `body` if it exceeds GitHub's length limit.

    The start and end are kept, because Tessera puts its hidden markers and links there.
    """
    half = BODY_CHARS_MAX // 2
    return body if len(body) <= BODY_CHARS_MAX else f"{body[:half]}\n\n[…]\n\n{body[-half:]}"


def end_of_log(chunks: Iterable[bytes], chars_max: int) -> str:
    """Return the last `chars_max` characters of a CI log, ignoring output after the last failure.

    Timestamps and escape sequences are removed. Memory use does not depend on the log's size.
    """
    recent: deque[str] = deque()
    chars = 0
    failure: list[str] = []
    before_clean_up: list[str] = []
    has_failed = False  # before the clean-up, whose own errors are only consequences
    for line in _log_lines(chunks):
        if not before_clean_up and _CLEAN_UP.match(line):
            before_clean_up = list(recent)
            has_failed = bool(failure)
        recent.append(line)
        chars += len(line) + 1
        while recent and chars - len(recent[0]) - 1 > chars_max:
            chars -= len(recent.popleft()) + 1
        if not has_failed and _STEP_FAILED.match(line):
            failure = list(recent)
    text = "\n".join(failure or before_clean_up or recent)
    return text[max(0, len(text) - chars_max) :]


def _log_lines(chunks: Iterable[bytes]) -> Iterator[str]:
    """Yield a CI log's non-empty lines, without timestamps and control characters."""
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        rest = rest[:LOG_LINE_BYTES_MAX]
        yield from filter(None, map(_cleaned_line, lines))
    yield from filter(None, [_cleaned_line(rest)])


def _cleaned_line(line: bytes) -> str:
    text = _LOG_TIMESTAMP.sub("", line[:LOG_LINE_BYTES_MAX].decode(errors="replace")).rstrip()
    text = strip_escapes(text.rpartition("\r")[2])  # a progress bar overwrites its line
    return _LOG_GROUP.sub("", _CONTROLS.sub("", text)).rstrip()
