"""The adapter for GitHub and GitHub Enterprise. It uses GraphQL only for what the REST API lacks.

`GitHub` adds to the operations that `rest` shares with Gitea. It leaves merging to `Merges`, and reading CI
jobs to `Checks`. GitHub protects a branch in two ways, and both are read: *rulesets* and *classic* branch
protection.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any, Final
from urllib.parse import quote

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from tessera.core.runtime import Runtime
from tessera.repository import config
from tessera.repository.forges import documents, rest
from tessera.repository.forges.client import Client, Missing, Query, Rejected
from tessera.repository.forges.model import (
    Check,
    CheckState,
    Comment,
    ForgeNotFound,
    ForgeUnavailable,
    MergeRefused,
    PullRequest,
    QueueEntry,
    Review,
    Rules,
)
from tessera.repository.forges.rest import MERGE_WAITS_SECONDS, RestForge, first_match

_OPEN_ISSUES: Final = {"state": "open", "sort": "created", "direction": "asc"}
_LAST_REMOVAL: Final = (
    "timelineItems(last: 1, itemTypes: [REMOVED_FROM_MERGE_QUEUE_EVENT])"
    " { nodes { ... on RemovedFromMergeQueueEvent { reason beforeCommit { oid } } } }"
)
# If a branch must be up to date and is not, GitHub reports its required checks as missing.
_BEHIND: Final = re.compile(r"required status check.* expected|out of date|not up to date", re.IGNORECASE)
_MERGEABLE: Final = ("clean", "has_hooks", "unstable")
_OBSTACLES: Final = {
    "blocked": "the branch's rules are not met: look for missing approvals (including those of code owners),"
    " unresolved review threads and required checks",
    "behind": "the branch must be up to date with its base",
    "dirty": "the pull request has conflicts",
    "draft": "the pull request is a draft: mark it as ready for review",
    "unknown": "GitHub is still checking whether the pull request can be merged",
}
_CONCLUSIONS: Final[dict[str | None, CheckState]] = {
    "success": "passed",
    "neutral": "passed",
    "skipped": "skipped",
    "cancelled": "cancelled",
    "action_required": "held",
    "stale": "pending",
}
# A workflow's state adds nothing if one of its jobs has a state from the same group.
_GROUPS: Final = ({"pending", "held"}, {"passed", "skipped"}, {"failed", "cancelled", "not started"})
_NO_STEPS: Final = "GitHub ran no step of this job. Check the spending limit and the job's page."
_NO_JOBS: Final = "The workflow failed outside its jobs. Its file may be invalid: "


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
        newest = first_match(sorted(pulls, key=lambda pull: -pull.number), branch, into)
        return newest and self._with_merge_commit(newest)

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
        return _merge_rules(self._client, self._path, branch)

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


class _Mergeability(msgspec.Struct):
    state: str
    mergeable_state: str


class _Details(msgspec.Struct):
    message: str = ""
    uuid: str = ""


class _Result(msgspec.Struct):
    status: str
    details: _Details


class Merges:
    """Merges pull requests without bypassing a rule. A method returns True if it has merged one.

    The synchronous endpoint silently skips every rule that the token may bypass. The asynchronous one should
    respect rulesets, but not classic branch protection. In both cases, the pull request's merge state
    decides, and the methods raise `MergeRefused` if it forbids the merge.
    """

    def __init__(self, client: Client, path: str, runtime: Runtime) -> None:
        self._client = client
        self._path = path
        self._runtime = runtime

    def enqueue(self, pull: PullRequest, head: str) -> bool:
        """Add a pull request to the merge queue. Raise `Missing` on a server that cannot do this."""
        return self._request(pull, {"sha": head, "merge_action": "merge_queue"})

    def merge(self, pull: PullRequest, options: Mapping[str, str]) -> bool:
        """Merge a pull request asynchronously. Raise `Missing` on a server that cannot do this."""
        state = self._merge_state(pull)
        # If only rulesets can be in the way, it is safe to ask, and GitHub's refusal names the rule.
        if state != "blocked" or _classic_protection(self._client, self._path, pull.into).enabled:
            _require_mergeable(state)
        return self._request(pull, options)

    def merge_synchronously(self, pull: PullRequest, options: Mapping[str, str]) -> bool:
        """Merge a pull request on an older server. Its base branch must have no merge queue."""
        _require_mergeable(self._merge_state(pull))
        try:
            self._client.write("PUT", f"{self._path}/pulls/{pull.number}/merge", options)
        except Rejected as error:
            if error.status in (405, 409, 422):
                raise _refusal(error.reason or str(error)) from None
            raise
        return True

    def _request(self, pull: PullRequest, options: Mapping[str, str]) -> bool:
        path = f"{self._path}/pulls/{pull.number}/merge-async"
        try:
            response = self._client.write("PUT", path, {**options, "bypass_rules": False})
        except Rejected as error:
            if error.status == 409:  # an earlier request is still running
                return False
            if error.status in (400, 405, 422):
                raise _refusal(error.reason or str(error)) from None
            raise
        result = msgspec.json.decode(response, type=_Result)
        path += f"/{result.details.uuid}"
        for seconds in (0, *MERGE_WAITS_SECONDS):
            if result.status == "pending":
                self._runtime.sleep(seconds)
                result = self._client.get(path, _Result)
        if result.status == "failed":
            raise _refusal(" ".join(result.details.message.split()))
        return result.status == "merged"

    def _merge_state(self, pull: PullRequest) -> str:
        """Return a pull request's merge state, after waiting briefly for GitHub to compute it."""
        for seconds in (0, *MERGE_WAITS_SECONDS):
            self._runtime.sleep(seconds)
            mergeability = self._client.get(f"{self._path}/pulls/{pull.number}", _Mergeability)
            if mergeability.state != "open":
                return mergeability.state
            if mergeability.mergeable_state != "unknown":
                break
        return "draft" if pull.is_draft else mergeability.mergeable_state


def _require_mergeable(state: str) -> None:
    if state not in _MERGEABLE:
        raise MergeRefused(_OBSTACLES.get(state, f"the pull request is {state}"), is_behind=state == "behind")


def _refusal(reason: str) -> MergeRefused:
    return MergeRefused(reason, is_behind=bool(_BEHIND.search(reason)))


class _RequiredCheck(Struct):
    context: str


class _Parameters(Struct):
    required_status_checks: list[_RequiredCheck] = []
    required_approving_review_count: int = 0
    allowed_merge_methods: list[str] | None = None
    operator: str = ""
    pattern: str = ""
    negate: bool = False


class Rule(documents.Item, kw_only=True):
    """One rule of a ruleset."""

    id: int = 0
    type: str
    ruleset_id: int = 0
    parameters: _Parameters = field(default_factory=_Parameters)

    def __post_init__(self) -> None:
        self.id = hash((self.ruleset_id, self.type))  # GitHub sends none, but pagination needs one

    @property
    def demand(self) -> str:
        """What a pattern rule requires, such as `must start with 'feat'`."""
        rule = self.parameters
        verbs = {"starts_with": "start with", "ends_with": "end with", "contains": "contain"}
        return f"must {'not ' * rule.negate}{verbs.get(rule.operator, 'match')} {rule.pattern!r}"

    def accepts(self, text: str) -> bool | None:
        """Return whether `text` meets a pattern rule, or None if Python cannot evaluate the pattern."""
        rule = self.parameters
        literal = re.escape(self.parameters.pattern)
        patterns = {"starts_with": f"^{literal}", "ends_with": f"{literal}$", "contains": literal}
        with suppress(re.error):
            if "[:" not in rule.pattern:  # Python would misread a POSIX character class
                return bool(re.search(patterns.get(rule.operator, rule.pattern), text)) != rule.negate
        return None

    def allows(self, method: str) -> bool:
        """Return True if the rule allows a merge method."""
        if self.type == "required_linear_history":
            return method != "merge"
        return method in (self.parameters.allowed_merge_methods or [method])


class _Contexts(Struct):
    contexts: list[str] = []


class Protection(Struct):
    """The part of a branch's classic protection that GitHub shows to accounts without admin rights."""

    enabled: bool = True
    required_status_checks: _Contexts = field(default_factory=_Contexts)


class _Branch(Struct):
    protection: Protection = field(default_factory=Protection)


def _merge_rules(client: Client, path: str, branch: str) -> Rules:
    """Return what rulesets, classic protection and the settings require of a merge.

    `path` is the repository's API path.
    """
    rules = ruleset_rules(client, path, branch)
    checks = [check.context for rule in rules for check in rule.parameters.required_status_checks]
    checks += _classic_protection(client, path, branch).required_status_checks.contexts
    methods = client.get(path, documents.Repository).merge_methods
    return Rules(
        required_checks=tuple(dict.fromkeys(checks)),
        approvals=max((rule.parameters.required_approving_review_count for rule in rules), default=0),
        methods=tuple(method for method in methods if all(rule.allows(method) for rule in rules)),
        has_merge_queue=any(rule.type == "merge_queue" for rule in rules),
    )


def ruleset_rules(client: Client, path: str, branch: str) -> list[Rule]:
    """Return the active rules of all rulesets that cover a branch, which need not exist."""
    with suppress(Missing, Rejected):  # old servers and free private repositories have no rulesets
        return list(client.items(f"{path}/rules/branches/{quote(branch, safe='')}", Rule))
    return []


def _classic_protection(client: Client, path: str, branch: str) -> Protection:
    """Return a branch's classic protection. If the token cannot read it, assume that it is enabled."""
    with suppress(Missing, Rejected):
        return client.get(f"{path}/branches/{quote(branch, safe='')}", _Branch).protection
    return Protection()


class _Run(documents.Item, kw_only=True):
    """What workflow runs, jobs and check runs have in common."""

    name: str | None = None
    status: str | None = None
    conclusion: str | None = None
    html_url: str | None = None

    @property
    def state(self) -> CheckState:
        if self.status == "completed":
            return _CONCLUSIONS.get(self.conclusion, "failed")
        return "held" if self.status in ("waiting", "action_required") else "pending"

    def converted(self) -> Check:
        return Check(self.name or "", self.state, self.conclusion or "", self.html_url or "")


class _WorkflowRun(_Run, kw_only=True):
    workflow_id: int
    event: str
    path: str = ""
    check_suite_id: int | None = None

    def converted(self) -> Check:
        summary = _NO_JOBS + self.path if self.state == "failed" else self.conclusion or ""
        return Check(self.name or self.path, self.state, summary, self.html_url or "")


class _Job(_Run, kw_only=True):
    """A job of GitHub Actions. Its check run has the same id."""

    steps: list[object] | None = None

    def converted(self) -> Check:
        return replace(super().converted(), job_id=self.id)


class _App(Struct):
    slug: str = ""


class _Output(Struct):
    title: str | None = None
    summary: str | None = None


class _CheckRun(_Run, kw_only=True):
    output: _Output | None = None
    app: _App | None = None
    check_suite: documents.Item | None = None

    @property
    def suite_id(self) -> int:
        return self.check_suite.id if self.check_suite else 0

    def converted(self) -> Check:
        output = self.output or _Output()
        return replace(
            super().converted(),
            summary="\n".join(filter(None, (output.title, output.summary))) or self.conclusion or "",
            job_id=self.id if self.app and self.app.slug == "github-actions" else None,
        )


class _Annotation(Struct):
    annotation_level: str | None = None
    message: str | None = None


class Checks:
    """Reads the CI results of one repository.

    No single list is complete. Check runs omit workflows that are queued or invalid, and jobs that wait for
    other jobs. Workflow runs omit other CI services. Fine-grained tokens cannot read check runs at all.
    """

    def __init__(self, client: Client, path: str) -> None:
        self._client = client
        self._path = path
        self._may_read_check_runs = True

    def of_commit(self, commit: str) -> list[Check]:
        """Return a commit's jobs and statuses, and the workflows whose jobs do not show their state."""
        # Workflows are read first, so that a finished one is never combined with an earlier list of jobs.
        workflows = self._workflow_runs({"head_sha": commit})
        check_runs = self._check_runs(commit)
        checks = [check for run in _current_runs(workflows) for check in self._of_workflow(run, check_runs)]
        checks += _outside_workflows(check_runs, workflows, checks)
        path = f"{self._path}/commits/{commit}/status"
        return checks + rest.latest_statuses(self._client.items(path, documents.Status, key="statuses"))

    def _workflow_runs(self, query: Query) -> list[_WorkflowRun]:
        """Return workflow runs, oldest first."""
        runs = self._client.items(f"{self._path}/actions/runs", _WorkflowRun, query, key="workflow_runs")
        try:
            return sorted(runs, key=lambda run: run.id)
        except Missing:  # a GitHub Enterprise Server without Actions
            return []

    def _check_runs(self, commit: str) -> list[_CheckRun]:
        """Return the latest check run of each name in each suite, or none if the token may not read them."""
        if self._may_read_check_runs:
            path = f"{self._path}/commits/{commit}/check-runs"
            try:
                runs = sorted(self._client.items(path, _CheckRun, key="check_runs"), key=lambda run: run.id)
                return list({(run.suite_id, run.name): run for run in runs}.values())
            except Rejected as error:
                if error.status != 403:
                    raise
                self._may_read_check_runs = False
        return []

    def _of_workflow(self, run: _WorkflowRun, check_runs: list[_CheckRun]) -> list[Check]:
        checks = [each.converted() for each in check_runs if each.suite_id == run.check_suite_id]
        if not self._may_read_check_runs or any(check.state == "failed" for check in checks):
            jobs = list(self._client.items(f"{self._path}/actions/runs/{run.id}/jobs", _Job, key="jobs"))
            unstarted = {job.id for job in jobs if job.state == "failed" and not job.steps}
            checks = [
                self._not_started(check) if check.job_id in unstarted else check
                for check in checks or map(_Job.converted, jobs)
            ]
        group = next(group for group in _GROUPS if run.state in group)
        return checks if any(check.state in group for check in checks) else [*checks, run.converted()]

    def _not_started(self, check: Check) -> Check:
        path = f"{self._path}/check-runs/{check.job_id}/annotations"
        notes = self._client.get(path, list[_Annotation]) if self._may_read_check_runs else []
        reason = "\n".join(note.message or "" for note in notes if note.annotation_level == "failure")
        return replace(check, state="not started", summary=reason or _NO_STEPS)


def _current_runs(runs: list[_WorkflowRun]) -> list[_WorkflowRun]:
    """Return the runs that no later run has superseded. `runs` must be sorted oldest first.

    A run supersedes those of its workflow that have the same event or were cancelled. A skipped run, as
    after a label was added, supersedes none that did any work.
    """
    ranked = sorted(runs, key=lambda run: run.state != "skipped")  # skipped ones first, so that others win
    last = {run.workflow_id: run for run in ranked}
    latest = {(run.workflow_id, run.event): run for run in ranked}
    return [run for run in latest.values() if run.state != "cancelled" or run is last[run.workflow_id]]


def _outside_workflows(
    runs: list[_CheckRun], workflows: list[_WorkflowRun], jobs: list[Check]
) -> list[Check]:
    """Return the check runs that `jobs`, the results of the current workflow runs, do not cover.

    These are the check runs of other services, and failed reports that a job has published. GitHub may file
    such a report under a superseded run.
    """
    suites = {each.check_suite_id for each in workflows}
    names = {job.name for job in jobs}
    is_finished = all(job.state != "pending" for job in jobs)
    return [
        run.converted()
        for run in runs
        if run.suite_id not in suites or (is_finished and run.state == "failed" and run.name not in names)
    ]
