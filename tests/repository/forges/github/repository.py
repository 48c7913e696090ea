"""GitHub's operations on the fake's repository: accounts, issues, pull requests and pushes.

A method is named after its `operationId`. It returns only the fields that have a meaning here.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any

import httpx

from tests.repository.forges.github.merges import Merges
from tests.repository.forges.github.state import Item, Refusal
from tests.repository.forges.team import ROLES, Json

BODY_CHARS_MAX = 65_536
TITLE_CHARS_MAX = 256
COPILOT = "copilot-pull-request-reviewer[bot]"
_REVIEW_STATES = {"APPROVE": "APPROVED", "REQUEST_CHANGES": "CHANGES_REQUESTED", "COMMENT": "COMMENTED"}
# Method names that differ from the `operationId`, which would be unwieldy.
_ALIASES = {
    "actions/download-job-logs-for-workflow-run": "job_log",
    "repos/create-for-authenticated-user": "repos_create",
    "repos/get-collaborator-permission-level": "repos_get_permission",
    "repos/get-combined-status-for-ref": "repos_get_status",
}


class Repository(Merges):
    """The repository `maintainer/NAME`, which is public."""

    def perform(self, operation: str, user: str, arguments: Json) -> tuple[int, Any]:
        """Run an operation, and return its status and fields. An unmodelled argument raises `TypeError`."""
        if status := self.unavailable.get(operation):
            raise Refusal(status, "Not Found" if status == 404 else "Resource not accessible")
        method = getattr(self, _ALIASES.get(operation, re.sub("[/-]", "_", operation)))
        arguments = {name: value for name, value in arguments.items() if name not in ("page", "per_page")}
        if "repo" in arguments and f"{arguments.pop('owner')}/{arguments.pop('repo')}" != self.full_name:
            raise Refusal(404, "Not Found")
        for name, chars_max in (("body", BODY_CHARS_MAX), ("title", TITLE_CHARS_MAX)):
            if len(arguments.get(name) or "") > chars_max:
                raise Refusal(422, "Validation Failed", f"{name} is too long (maximum is {chars_max})")
        # Not in the description. Source: GitHub's response in marocchino/sticky-pull-request-comment, PR 197.
        if operation in ("issues/create-comment", "issues/update-comment") and not arguments["body"]:
            raise Refusal(422, "Validation Failed", "body cannot be blank")
        for name in arguments.keys() & {"issue_number", "pull_number"}:
            item = arguments["item"] = self.items.get(arguments.pop(name))
            if item is None or (name == "pull_number" and not item.branch):
                raise Refusal(404, "Not Found")
        self._user = user
        result = method(**arguments)
        return result if isinstance(result, tuple) else (200, result)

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
        if username.endswith("[bot]"):  # an App has permissions, but no role
            return dict(permission="none", role_name="", user=self._account(username))
        if username not in ROLES:
            raise Refusal(404, f"{username} is not a user")
        level = self.permissions.get(username, "read")
        return dict(permission=level, role_name=level, user=self._account(username))

    def graphql(self, query: str, user: str) -> Json:
        """Respond to the GraphQL queries that Tessera sends. The OpenAPI description does not cover them."""
        if query == "{ viewer { login } }":
            return {"data": {"viewer": {"login": user}}}
        if match := re.fullmatch(r'mutation { dequeuePullRequest\(input: {id: "PR_(\d+)"}\) {.*} }', query):
            self._dequeue(self.items[int(match[1])])
            return {"data": {"dequeuePullRequest": {"clientMutationId": None}}}
        owner, name = self.full_name.split("/")
        start = re.escape(f'{{ repository(owner: "{owner}", name: "{name}") {{ pullRequest(number: ')
        match = re.fullmatch(start + r"(\d+)\) { (id|isMergeQueueEnabled|timelineItems)\b.* } } }", query)
        assert match, f"unknown query {query}"
        item = self.items[int(match[1])]
        fields = {
            "id": f"PR_{match[1]}",
            "isMergeQueueEnabled": bool(self._parameters(item, "merge_queue")),
            "timelineItems": {"nodes": item.removals[-1:]},
        }
        return {"data": {"repository": {"pullRequest": {match[2]: fields[match[2]]}}}}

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
        added = [self.labels.setdefault(name.lower(), dict(id=next(self._ids), name=name)) for name in labels]
        self._change(item, labels=list({each["id"]: each for each in item.fields["labels"] + added}.values()))
        return item.fields["labels"]

    def issues_remove_label(self, item: Item, name: str) -> list[Json]:
        self._needs_write()
        if (label := self.labels.get(name.lower())) not in item.fields["labels"]:
            raise Refusal(404, "Label does not exist")
        self._change(item, labels=[each for each in item.fields["labels"] if each is not label])
        return item.fields["labels"]

    def issues_list_labels_for_repo(self) -> list[Json]:
        return list(self.labels.values())

    def issues_update_label(self, name: str, new_name: str) -> Json:
        """Rename a label. Its issues do not count as updated."""
        self._needs_write()
        label = self.labels[new_name.lower()] = self.labels.pop(name.lower())
        label["name"] = new_name
        return label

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
        owner = self._account("maintainer")
        base = self.branches[item.base]
        ends = {
            end: dict(label=f"maintainer:{ref}", ref=ref, sha=sha, repo=self._summary(), user=owner)
            for end, ref, sha in (("head", item.branch, item.head), ("base", item.base, base))
        }
        commit = item.merge.get("commit") or next(reversed(item.test_merges.values()), None)
        merge = dict(merged_at=item.merge.get("merged_at"), merge_commit_sha=commit)
        if not self.reports_merge_commits:
            merge["merge_commit_sha"] = None  # this version of the description requires the field
        reviewers = [self._account(login) for login in item.requested_reviewers]
        return item.fields | ends | merge | dict(draft=item.draft, requested_reviewers=reviewers)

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
        mergeable = None
        state = "unknown"
        if item.is_open and ends in item.test_merges:
            mergeable = item.test_merges[ends] is not None
            state = (
                "blocked"
                if item.draft or self._unmet_protection(item) or self._unmet_ruleset(item)
                else "clean"
            )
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
        item.requested_reviewers = [login for login in item.requested_reviewers if login != self._user]
        for one in comments:
            side = one.get("side", "RIGHT")
            place = dict(path=one["path"], line=one["line"], original_line=one["line"], side=side)
            place["diff_hunk"] = self.storage.hunk(self.branches[item.base], commit, one["path"])
            origin = dict(pull_request_review_id=review["id"], commit_id=commit, original_commit_id=commit)
            item.line_comments.append(self._authored(one["body"], **place, **origin, **self._times()))
            item.has_open_threads = True
            if self._user == COPILOT:
                item.line_comments[-1]["user"] = self._account("Copilot")
        self._change(item)
        return review

    def pulls_create_reply_for_review_comment(
        self, item: Item, comment_id: int, body: str
    ) -> tuple[int, Json]:
        """Reply in a thread. GitHub files the reply under a new review without text."""
        (parent,) = (comment for comment in item.line_comments if comment["id"] == comment_id)
        links = dict(pull_request_review_id=self.pulls_create_review(item, "COMMENT")["id"])
        links["in_reply_to_id"] = parent.get("in_reply_to_id", comment_id)
        item.line_comments.append(parent | self._authored(body, **links, **self._times()))
        return 201, item.line_comments[-1]

    def pulls_request_reviewers(self, item: Item, reviewers: list[str]) -> tuple[int, Json]:
        self._needs_write()
        if item.fields["user"]["login"] in reviewers:
            raise Refusal(422, "Review cannot be requested from pull request author.")
        if not set(reviewers) <= self.permissions.keys():
            raise Refusal(422, "Reviews may only be requested from collaborators.")
        item.requested_reviewers = list(dict.fromkeys(item.requested_reviewers + reviewers))
        self._change(item)
        return 201, self._pull(item)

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

    # Pushes.

    def serve_git(self, request: httpx.Request, user: str) -> httpx.Response:
        """Respond to a request outside the REST API: of git's HTTP protocol, or GraphQL."""
        if request.url.path == "/api/graphql" and user:
            return httpx.Response(200, json=self.graphql(json.loads(request.content)["query"], user))
        match = re.fullmatch(rf"/{self.full_name}(?:\.git)?(/.+)", request.url.path)
        if not match:
            return httpx.Response(404)
        if "git-receive-pack" in str(request.url) and user not in self.permissions:
            return httpx.Response(403 if user else 401, headers={"www-authenticate": 'Basic realm="GitHub"'})
        is_restricted = (self.protection or self.rulesets) and self.permissions.get(user) != "admin"
        queued = [f"refs/heads/{item.branch}" for item in self.queue]
        response = self.storage.serve(
            request, match[1], user, "refs/heads/main" if is_restricted else "", queued
        )
        if match[1] == "/git-receive-pack":
            self.pushed(user)
        return response

    def pushed(self, user: str) -> None:
        """React to a push."""
        self._user = user
        self._synchronize()

    def _synchronize(self) -> None:
        """React to the branches that have moved."""
        before, self.branches = self.branches, self.storage.branches()
        moved = {name: commit for name, commit in self.branches.items() if before.get(name) != commit}
        for name, commit in moved.items():
            self._pushed_at = self._now()
            if name == "main" and name in before:
                self._close_mentioned(self.storage.git("log", "--format=%B", f"{before[name]}..{commit}"))
            elif name != "main" and self.storage.git("ls-tree", commit, ".github/workflows"):
                self.queue_job(self.queue_workflow(commit, "ci", branch=name))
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
