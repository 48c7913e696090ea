"""The state of the fake's repository, and GitHub's operations on it.

A method is named after its `operationId`. It returns only the fields that have a meaning here.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any

import httpx

from tests.forges.github.storage import Storage
from tests.forges.team import ROLES, Json

BODY_CHARS_MAX, TITLE_CHARS_MAX = 65_536, 256
_CLOSES = re.compile(r"\b(?:close[sd]?|fix(?:e[sd])?|resolve[sd]?):? +(?:([\w.-]+/[\w.-]+))?#(\d+)", re.I)
_REVIEW_STATES = {"APPROVE": "APPROVED", "REQUEST_CHANGES": "CHANGES_REQUESTED", "COMMENT": "COMMENTED"}
_ASSOCIATIONS = {"admin": "OWNER", "write": "COLLABORATOR", "read": "NONE"}
# Method names that differ from the `operationId`, which would be unwieldy.
_ALIASES = {
    "actions/download-job-logs-for-workflow-run": "job_log",
    "actions/list-workflow-runs-for-repo": "workflow_runs",
    "repos/create-for-authenticated-user": "repos_create",
    "repos/get-collaborator-permission-level": "repos_get_permission",
    "repos/get-combined-status-for-ref": "repos_get_status",
}


class Refusal(Exception):
    """An error response."""

    def __init__(self, status: int, message: str, detail: str = "") -> None:
        self.status = status
        self.fields: Json = {"message": message, "documentation_url": "https://example.org/rest"}
        if detail:
            self.fields["errors"] = [{"code": "custom", "message": detail}]


@dataclass
class Item:
    """An issue, or a pull request if it has a `branch`."""

    fields: Json  # those that both kinds have
    blocked_by: list[Item] = field(default_factory=list)
    events: list[Json] = field(default_factory=list)
    branch: str = ""
    base: str = ""
    head: str = ""
    draft: bool = False
    merge: Json = field(default_factory=dict)
    test_merges: dict[tuple[str, str], str | None] = field(default_factory=dict)  # by base and head
    reviews: list[Json] = field(default_factory=list)
    line_comments: list[Json] = field(default_factory=list)

    @property
    def is_open(self) -> bool:
        return self.fields["state"] == "open"


class Repository:
    """The repository `maintainer/NAME`, which is public."""

    def __init__(self, directory: Path, origin: str, name: str, clock: Callable[[], float]) -> None:
        self.storage, self.origin, self.full_name = Storage(directory), origin, f"maintainer/{name}"
        self.permissions = {"maintainer": "admin"}
        self.options: Json = dict.fromkeys(["has_issues", "allow_squash_merge", "allow_merge_commit"], True)
        self.options |= dict(allow_rebase_merge=True, delete_branch_on_merge=False, archived=False)
        self.protection: Json = {}  # of `main`
        self.branches: dict[str, str] = {}
        self.items: dict[int, Item] = {}
        self.comments: dict[int, tuple[Item, Json]] = {}
        self.statuses: dict[str, dict[str, Json]] = {}  # by commit and name
        self.check_runs: list[Json] = []
        self.suites: dict[tuple[str, int, str, int], int] = {}  # ids by commit, workflow, event and trigger
        self.logs: dict[int, str] = {}
        self._clock, self._ids, self._user = clock, count(5_000_000_000), ""
        self._pushed_at = self._now()

    def perform(self, operation: str, user: str, arguments: Json) -> tuple[int, Any]:
        """Run an operation, and return its status and fields. An unmodelled argument raises `TypeError`."""
        method = getattr(self, _ALIASES.get(operation, re.sub("[/-]", "_", operation)))
        arguments = {name: value for name, value in arguments.items() if name not in ("page", "per_page")}
        if "repo" in arguments and f"{arguments.pop('owner')}/{arguments.pop('repo')}" != self.full_name:
            raise Refusal(404, "Not Found")
        for name, chars_max in (("body", BODY_CHARS_MAX), ("title", TITLE_CHARS_MAX)):
            if len(arguments.get(name) or "") > chars_max:
                raise Refusal(422, "Validation Failed", f"{name} is too long (maximum is {chars_max})")
        for name in arguments.keys() & {"issue_number", "pull_number"}:
            item = arguments["item"] = self.items.get(arguments.pop(name))
            if item is None or (name == "pull_number" and not item.branch):
                raise Refusal(404, "Not Found")
        self._user = user
        result = method(**arguments)
        return result if isinstance(result, tuple) else (200, result)

    def _now(self) -> str:
        return datetime.fromtimestamp(self._clock(), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def _account(self, login: str) -> Json:
        return {"login": login, "id": ROLES.index(login) + 1, "type": "User"}

    def _authored(self, body: str | None, **fields: Any) -> Json:
        association = _ASSOCIATIONS[self.permissions.get(self._user, "read")]
        author = dict(user=self._account(self._user), author_association=association)
        return dict(id=next(self._ids), body=body, **author, **fields)

    def _times(self) -> Json:
        return dict(created_at=self._now(), updated_at=self._now())

    def _change(self, item: Item, **fields: Any) -> None:
        if fields.get("state", item.fields["state"]) != item.fields["state"]:
            fields["closed_at"] = self._now() if fields["state"] == "closed" else None
            event = "closed" if fields["closed_at"] else "reopened"
            item.events.append(dict(id=next(self._ids), event=event, created_at=self._now()))
        item.fields |= {**fields, "updated_at": self._now()}

    def _needs_write(self, unless_author_of: Json | None = None) -> None:
        author = unless_author_of and unless_author_of["user"]["login"]
        if self._user not in self.permissions and self._user != author:
            raise Refusal(403, "Must have push access to repository")

    def _needs_admin(self) -> None:
        if self.permissions.get(self._user) != "admin":
            raise Refusal(404, "Not Found")

    # Accounts and settings.

    def users_get_authenticated(self) -> Json:
        return self._account(self._user)

    def repos_create(self, name: str) -> tuple[int, Json]:
        return 201, self.repos_get()

    def repos_update(self, **options: Any) -> Json:
        self._needs_admin()
        self.options |= options
        return self.repos_get()

    def _summary(self) -> Json:
        """Describe the repository. Every pull request includes this, so any push changes all their ETags."""
        names = dict(name=self.full_name.partition("/")[2], full_name=self.full_name, default_branch="main")
        activity = dict(pushed_at=self._pushed_at, open_issues=sum(i.is_open for i in self.items.values()))
        url = f"{self.origin}/{self.full_name}"
        return dict(id=1, owner=self._account("maintainer"), html_url=url, **names, **activity)

    def repos_get(self) -> Json:
        level = self.permissions.get(self._user)
        rights = dict(admin=level == "admin", push=level is not None, pull=True)
        return self._summary() | self.options | {"permissions": rights}

    def repos_add_collaborator(self, username: str, permission: str) -> tuple[int, None]:
        self._needs_admin()
        self.permissions[username] = {"push": "write", "admin": "admin"}[permission]
        return 204, None

    def repos_get_permission(self, username: str) -> Json:
        self._needs_write()
        if username not in ROLES:
            raise Refusal(404, f"{username} is not a user")
        level = self.permissions.get(username, "read")
        return dict(permission=level, role_name=level, user=self._account(username))

    def repos_update_branch_protection(self, branch: str, **rules: Any) -> Json:
        self._needs_admin()
        assert branch == "main"
        self.protection = rules
        return {}

    # Issues and comments.

    def _add_item(self, kind: str, title: str, body: str | None, **pull: Any) -> Item:
        number = len(self.items) + 1
        fields = self._authored(body or None, number=number, title=title, state="open", labels=[])
        url = f"{self.origin}/{self.full_name}/{kind}/{number}"
        self.items[number] = Item(fields | self._times() | {"html_url": url}, **pull)
        return self.items[number]

    def _listed(self, items: list[Item], state: str, sort: str, direction: str) -> list[Item]:
        items = [item for item in items if state in ("all", item.fields["state"])]
        items.sort(
            key=lambda item: (item.fields[f"{sort}_at"], item.fields["id"]), reverse=direction == "desc"
        )
        return items

    def issues_create(self, title: str, body: str = "") -> tuple[int, Json]:
        return 201, self.issues_get(self._add_item("issues", title, body))

    def issues_get(self, item: Item) -> Json:
        fields = item.fields | {"repository_url": f"{self.origin}/api/v3/repos/{self.full_name}"}
        fields["comments"] = len(self.issues_list_comments(item))
        if item.branch:
            return fields | {"pull_request": {"merged_at": item.merge.get("merged_at")}}
        blockers = [blocker.is_open for blocker in item.blocked_by]
        summary = dict(blocked_by=sum(blockers), total_blocked_by=len(blockers))
        return fields | {"issue_dependencies_summary": summary}

    def issues_list_for_repo(
        self,
        state: str = "open",
        labels: str = "",
        sort: str = "created",
        direction: str = "desc",
        since: str = "",
    ) -> list[Json]:
        wanted = set(filter(None, labels.lower().split(",")))
        return [
            self.issues_get(item)
            for item in self._listed(list(self.items.values()), state, sort, direction)
            if wanted <= {label["name"].lower() for label in item.fields["labels"]}
            and item.fields["updated_at"] >= since
        ]

    def issues_update(self, item: Item, state_reason: str = "", **fields: Any) -> Json:
        self._needs_write(item.fields)
        if item.merge and fields.get("state") == "open":
            raise Refusal(422, "Validation Failed", "state cannot be changed: the pull request is merged")
        self._change(item, **fields)
        if item.branch:
            self._synchronize()
        return self.issues_get(item)

    def issues_add_labels(self, item: Item, labels: list[str]) -> list[Json]:
        self._needs_write()
        names = dict.fromkeys([*(label["name"] for label in item.fields["labels"]), *labels])
        self._change(item, labels=[{"name": name} for name in names])
        return item.fields["labels"]

    def issues_remove_label(self, item: Item, name: str) -> list[Json]:
        self._needs_write()
        if {"name": name} not in item.fields["labels"]:
            raise Refusal(404, "Label does not exist")
        self._change(item, labels=[label for label in item.fields["labels"] if label["name"] != name])
        return item.fields["labels"]

    def issues_add_blocked_by_dependency(self, item: Item, issue_id: int) -> tuple[int, Json]:
        self._needs_write()
        item.blocked_by += [other for other in self.items.values() if other.fields["id"] == issue_id]
        return 201, self.issues_get(item)

    def issues_list_dependencies_blocked_by(self, item: Item) -> list[Json]:
        return [self.issues_get(blocker) for blocker in item.blocked_by]

    def issues_list_events(self, item: Item) -> list[Json]:
        return item.events

    def issues_list_comments(self, item: Item, since: str = "") -> list[Json]:
        return [
            one for parent, one in self.comments.values() if parent is item and one["updated_at"] >= since
        ]

    def issues_create_comment(self, item: Item, body: str) -> tuple[int, Json]:
        comment = self._authored(body, **self._times())
        self.comments[comment["id"]] = item, comment
        self._change(item)
        return 201, comment

    def _editable_comment(self, comment_id: int) -> Json:
        if comment_id not in self.comments:
            raise Refusal(404, "Not Found")
        item, comment = self.comments[comment_id]
        self._needs_write(comment)
        self._change(item)
        return comment

    def issues_update_comment(self, comment_id: int, body: str) -> Json:
        comment = self._editable_comment(comment_id)
        comment.update(body=body, updated_at=self._now())
        return comment

    def issues_delete_comment(self, comment_id: int) -> tuple[int, None]:
        del self.comments[self._editable_comment(comment_id)["id"]]
        return 204, None

    # Pull requests and reviews.

    def _pull(self, item: Item) -> Json:
        """Describe a pull request as in a list. While it is open, `merge_commit_sha` is a test merge."""
        owner, base = self._account("maintainer"), self.branches[item.base]
        ends = {
            end: dict(label=f"maintainer:{ref}", ref=ref, sha=sha, repo=self._summary(), user=owner)
            for end, ref, sha in (("head", item.branch, item.head), ("base", item.base, base))
        }
        commit = item.merge.get("commit") or next(reversed(item.test_merges.values()), None)
        merge = dict(merged_at=item.merge.get("merged_at"), merge_commit_sha=commit)
        return item.fields | ends | merge | {"draft": item.draft}

    def pulls_list(
        self, state: str = "open", head: str = "", base: str = "", sort: str = "created", direction: str = ""
    ) -> list[Json]:
        pulls = [item for item in self.items.values() if item.branch and base in ("", item.base)]
        if ":" in head:  # GitHub ignores a filter without the owner
            pulls = [item for item in pulls if head == f"maintainer:{item.branch}"]
        direction = direction or ("desc" if sort == "created" else "asc")
        return [self._pull(item) for item in self._listed(pulls, state, sort, direction)]

    def pulls_create(
        self, head: str, base: str, title: str, body: str = "", draft: bool = False
    ) -> tuple[int, Json]:
        branch = head.removeprefix("maintainer:")
        if branch not in self.branches or base not in self.branches:
            raise Refusal(422, "Validation Failed", "The head or base is invalid.")
        if self.pulls_list(head=f"maintainer:{branch}", base=base):
            raise Refusal(422, "Validation Failed", f"A pull request already exists for maintainer:{branch}.")
        if self.storage.contains(self.branches[base], self.branches[branch]):
            raise Refusal(422, "Validation Failed", f"No commits between {base} and {branch}")
        item = self._add_item("pull", title, body, branch=branch, base=base, draft=draft)
        self._move_head(item)
        return 201, self.pulls_get(item)

    def pulls_get(self, item: Item) -> Json:
        """Describe a pull request. The first read after a push only starts the test merge."""
        ends = self.branches[item.base], item.head
        mergeable, state = None, "unknown"
        if item.is_open and ends in item.test_merges:
            mergeable = item.test_merges[ends] is not None
            state = "blocked" if self._unmet_rule(item) else "clean"
            state = "dirty" if not mergeable else "behind" if self._is_behind(item) else state
        fields = self._pull(item) | dict(mergeable=mergeable, mergeable_state=state, merged=bool(item.merge))
        if item.is_open and ends not in item.test_merges:
            item.test_merges[ends] = self.storage.merged(*ends, "merge", "Test the merge")
        counts = dict(comments=len(self.issues_list_comments(item)), review_comments=len(item.line_comments))
        return fields | counts | {"merged_by": item.merge.get("by")}

    def pulls_update(self, item: Item, **fields: Any) -> Json:
        self.issues_update(item, **fields)
        return self.pulls_get(item)

    def pulls_create_review(
        self, item: Item, event: str, body: str = "", commit_id: str = "", comments: Sequence[Json] = ()
    ) -> Json:
        if event != "COMMENT" and item.fields["user"]["login"] == self._user:
            raise Refusal(422, "Can not review your own pull request")
        commit = commit_id or item.head
        review = self._authored(body, state=_REVIEW_STATES[event], commit_id=commit, submitted_at=self._now())
        item.reviews.append(review)
        for one in comments:
            place = dict(path=one["path"], line=one["line"], original_line=one["line"], side="RIGHT")
            origin = dict(pull_request_review_id=review["id"], commit_id=commit, original_commit_id=commit)
            item.line_comments.append(self._authored(one["body"], **place, **origin, **self._times()))
        self._change(item)
        return review

    def pulls_list_reviews(self, item: Item) -> list[Json]:
        return item.reviews

    def pulls_list_review_comments(self, item: Item) -> list[Json]:
        return item.line_comments

    def pulls_dismiss_review(self, item: Item, review_id: int, message: str) -> Json:
        self._needs_write()
        (review,) = (review for review in item.reviews if review["id"] == review_id)
        review["state"] = "DISMISSED"
        self._change(item)
        return review

    def _is_behind(self, item: Item) -> bool:
        is_strict = item.base == "main" and (self.protection.get("required_status_checks") or {}).get(
            "strict"
        )
        return bool(is_strict) and not self.storage.contains(item.head, self.branches[item.base])

    def _unmet_rule(self, item: Item) -> str | None:
        if item.draft:
            return "Pull Request is still a draft"
        rules = self.protection if item.base == "main" else {}
        if reviews := rules.get("required_pull_request_reviews"):
            counted = [r for r in item.reviews if r["user"]["login"] in self.permissions]
            states = list(
                {r["user"]["id"]: r["state"] for r in counted if r["state"] != "COMMENTED"}.values()
            )
            if "CHANGES_REQUESTED" in states:
                return "A reviewer with write access has requested changes."
            if states.count("APPROVED") < (needed := reviews["required_approving_review_count"]):
                return f"At least {needed} approving review is required by reviewers with write access."
        if checks := rules.get("required_status_checks"):
            results = {name: status["state"] for name, status in self.statuses.get(item.head, {}).items()}
            results |= {run["name"]: run["conclusion"] for run in self._runs(item.head)}
            for name in checks["contexts"]:
                if self._is_behind(item) or results.get(name) not in ("success", "neutral", "skipped"):
                    return f'Required status check "{name}" is expected.'
        return None

    def pulls_merge(
        self,
        item: Item,
        sha: str = "",
        merge_method: str = "merge",
        commit_title: str = "",
        commit_message: str = "",
    ) -> Json:
        self._needs_write()
        if not item.is_open:
            raise Refusal(405, "Pull Request is not mergeable")
        if sha not in ("", item.head):
            raise Refusal(409, "Head branch was modified. Review and try the merge again.")
        if not self.options[
            "allow_merge_commit" if merge_method == "merge" else f"allow_{merge_method}_merge"
        ]:
            raise Refusal(405, f"The merge method {merge_method} is not allowed on this repository.")
        is_exempt = self.permissions[self._user] == "admin" and not self.protection.get("enforce_admins")
        if (rule := self._unmet_rule(item)) and (item.draft or not is_exempt):
            raise Refusal(405, rule)
        title = commit_title or f"{item.fields['title']} (#{item.fields['number']})"
        message = f"{title}\n\n{commit_message}"
        if not (commit := self.storage.merged(self.branches[item.base], item.head, merge_method, message)):
            raise Refusal(405, "Pull Request is not mergeable")
        self.storage.git("update-ref", f"refs/heads/{item.base}", commit)
        if self.options["delete_branch_on_merge"]:
            self.storage.git("update-ref", "-d", f"refs/heads/{item.branch}")
        self._mark_merged(item, commit)
        self._synchronize()
        return dict(sha=commit, merged=True, message="Pull Request successfully merged")

    def _mark_merged(self, item: Item, commit: str) -> None:
        item.merge = dict(commit=commit, merged_at=self._now(), by=self._account(self._user))
        self._change(item, state="closed")
        if item.base == "main":
            self._close_mentioned(item.fields["body"] or "")

    def _close_mentioned(self, text: str) -> None:
        for repository, number in _CLOSES.findall(text):
            if repository in ("", self.full_name) and (item := self.items.get(int(number))) and item.is_open:
                self._change(item, state="closed")

    # Pushes and CI.

    def serve_git(self, request: httpx.Request, user: str) -> httpx.Response:
        """Respond to a request of git's HTTP protocol."""
        match = re.fullmatch(rf"/{self.full_name}(?:\.git)?(/.+)", request.url.path)
        if not match:
            return httpx.Response(404)
        if "git-receive-pack" in str(request.url) and user not in self.permissions:
            return httpx.Response(403 if user else 401, headers={"www-authenticate": 'Basic realm="GitHub"'})
        is_restricted = self.protection and self.permissions.get(user) != "admin"
        response = self.storage.serve(request, match[1], user, "refs/heads/main" if is_restricted else "")
        if match[1] == "/git-receive-pack":
            self._user = user
            self._synchronize()
        return response

    def _synchronize(self) -> None:
        """React to the branches that have moved."""
        before, self.branches = self.branches, self.storage.branches()
        moved = {name: commit for name, commit in self.branches.items() if before.get(name) != commit}
        for name, commit in moved.items():
            self._pushed_at = self._now()
            if name == "main" and name in before:
                self._close_mentioned(self.storage.git("log", "--format=%B", f"{before[name]}..{commit}"))
            elif name != "main" and self.storage.git("ls-tree", commit, ".github/workflows"):
                self.queue_job(commit)
        for item in (item for item in self.items.values() if item.branch and item.is_open):
            if item.branch not in self.branches:
                self._change(item, state="closed")
            elif item.head != self.branches[item.branch]:
                self._move_head(item)
            elif item.base in moved and self.storage.contains(moved[item.base], item.head):
                self._mark_merged(item, moved[item.base])

    def _move_head(self, item: Item) -> None:
        before, item.head = item.head, self.branches[item.branch]
        self.storage.git("update-ref", f"refs/pull/{item.fields['number']}/head", item.head)
        self._change(item)
        if (self.protection.get("required_pull_request_reviews") or {}).get("dismiss_stale_reviews"):
            for review in item.reviews:
                review["state"] = review["state"].replace("APPROVED", "DISMISSED")
        for comment in item.line_comments:
            if self.storage.git("diff", "--name-only", before, item.head, "--", comment["path"]):
                comment.pop("line", None)  # outdated; the description does not allow null
            elif "line" in comment:
                comment["commit_id"] = item.head

    def queue_job(
        self, commit: str, name: str = "test", workflow: int = 1, event: str = "push", trigger: int = 1
    ) -> Json:
        """Add a job of GitHub Actions, and return its check run. Each trigger has its own check suite."""
        job = next(self._ids)
        suite = {"id": self.suites.setdefault((commit, workflow, event, trigger), job)}
        url = f"{self.origin}/{self.full_name}/actions/runs/1/job/{job}"
        run = dict(id=job, name=name, head_sha=commit, status="queued", conclusion=None, html_url=url)
        self.check_runs.append(run | dict(details_url=url, app={"slug": "github-actions"}, check_suite=suite))
        return self.check_runs[-1]

    def finish_job(self, run: Json, conclusion: str, log: str) -> None:
        """Complete a job. Its log has a byte order mark, timestamps and the runner's cleanup."""
        error = ["##[error]Process completed with exit code 1."] if conclusion == "failure" else []
        lines = ["##[group]Run make test", "##[endgroup]", *log.splitlines(), *error, "Post job cleanup."]
        stamp = self._now().replace("Z", ".0000000Z")
        self.logs[run["id"]] = "\ufeff" + "".join(f"{stamp} {line}\n" for line in lines)
        run.update(status="completed", conclusion=conclusion, completed_at=self._now())

    def _runs(self, commit: str) -> list[Json]:
        """Return the latest check run of each name in each suite."""
        runs = (run for run in self.check_runs if run["head_sha"] == commit)
        return list({(run["check_suite"]["id"], run["name"]): run for run in runs}.values())

    def workflow_runs(self, head_sha: str) -> Json:
        runs = [
            dict(id=suite, check_suite_id=suite, workflow_id=workflow, event=event)
            for (commit, workflow, event, _), suite in self.suites.items()
            if commit == head_sha
        ]
        return dict(total_count=len(runs), workflow_runs=runs)

    def checks_list_for_ref(self, ref: str, filter: str = "latest") -> Json:
        assert filter == "latest"
        runs = self._runs(self.branches.get(ref, ref))[::-1]
        return dict(total_count=len(runs), check_runs=runs)

    def job_log(self, job_id: int) -> tuple[int, int]:
        if job_id not in self.logs:
            raise Refusal(404, "Not Found")
        return 302, job_id

    def repos_create_commit_status(
        self, sha: str, context: str = "default", **fields: Any
    ) -> tuple[int, Json]:
        self._needs_write()
        status = dict(id=next(self._ids), context=context, **fields, **self._times())
        self.statuses.setdefault(sha, {})[context] = status
        return 201, status

    def repos_get_status(self, ref: str) -> Json:
        """Combine the statuses of a commit. Without any, the state is `pending`."""
        commit = self.branches.get(ref, ref)
        statuses = list(self.statuses.get(commit, {}).values())
        states = {status["state"] for status in statuses}
        state = (
            "failure" if states & {"failure", "error"} else "success" if states == {"success"} else "pending"
        )
        return dict(state=state, statuses=statuses, sha=commit, total_count=len(statuses))
