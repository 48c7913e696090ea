"""The fake's two merge endpoints and its merge queue."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod

from tests.repository.forges.github.rules import Rules
from tests.repository.forges.github.state import Item, Refusal
from tests.repository.forges.team import Json

_CLOSES = re.compile(r"\b(?:close[sd]?|fix(?:e[sd])?|resolve[sd]?):? +(?:([\w.-]+/[\w.-]+))?#(\d+)", re.I)


class Merges(Rules, ABC):
    """Where GitHub does not document whether an administrator bypasses a rule, the fake lets them."""

    @abstractmethod
    def _synchronize(self) -> None:
        """React to the branches that have moved."""

    def pulls_merge(
        self,
        item: Item,
        sha: str = "",
        merge_method: str = "merge",
        commit_title: str = "",
        commit_message: str = "",
    ) -> Json:
        self._needs_write()
        if not item.is_open or item.draft:
            raise Refusal(405, "Pull Request is not mergeable")
        bypass = self.permissions[self._user] == "admin"
        self._require_rules(item, sha, bypass_rulesets=bypass)
        if self._parameters(item, "merge_queue") and not bypass:
            raise Refusal(405, "Changes must be made through the merge queue")
        commit = self._merge(item, merge_method, commit_title, commit_message)
        return dict(sha=commit, merged=True, message="Pull Request successfully merged")

    def pulls_merge_async(
        self,
        item: Item,
        sha: str = "",
        merge_method: str = "merge",
        commit_title: str = "",
        commit_message: str = "",
        merge_action: str = "default",
        bypass_rules: bool = False,
    ) -> tuple[int, Json]:
        """Accept a merge request. A violated rule shows only in its result."""
        self._needs_write()
        if item.merge:
            return 200, _result("merged", "Pull request is already merged.", sha=item.merge["commit"])
        if item in self.queue:
            return 200, _result("enqueued", "Pull request is already in the merge queue.")
        if not item.is_open or item.draft:
            return 400, _result("failed", f"Pull request is {'a draft' if item.is_open else 'closed'}.")
        number = item.fields["number"]
        user = self._user
        uuid = str(next(self._ids))
        options = dict(uuid=uuid, merge_method=merge_method, merge_action=merge_action)
        pending = _result("pending", "Merge request enqueued.", **options, expected_head_sha=sha or item.head)
        if number in self.merging:
            return 409, pending

        def attempt() -> Json:
            self._require_rules(item, sha, bypass_rulesets=bypass_rules and self.permissions[user] == "admin")
            has_queue = bool(self._parameters(item, "merge_queue"))
            if merge_action == ("direct_merge" if has_queue else "merge_queue"):
                raise Refusal(405, f"The action {merge_action} is not available for this branch.")
            if has_queue:
                self.queue.append(item)
                self._record(item, "added_to_merge_queue")
                return _result("enqueued", "Pull request is in the merge queue.")
            commit = self._merge(item, merge_method, commit_title, commit_message)
            return _result("merged", "Pull request was merged.", sha=commit)

        def finish() -> None:
            self._user = user
            try:
                self.merge_results[uuid] = attempt()
            except Refusal as refusal:
                self.merge_results[uuid] = _result("failed", refusal.fields["message"])

        self.merge_results[uuid] = pending
        self.merging[number] = finish
        if not self.merges_slowly:
            self.finish_merges()
        return 202, pending

    def pulls_get_merge_async_result(self, item: Item, uuid: str) -> Json:
        return self.merge_results[uuid]

    def finish_merges(self) -> None:
        """Process the pending asynchronous merge requests."""
        while self.merging:
            self.merging.popitem()[1]()

    def run_merge_queue(self, *, passed: bool, log: str) -> None:
        """Run the job `test` on each queued pull request's merge group, and merge or remove it."""
        self._user = "github-merge-queue[bot]"
        for item in list(self.queue):
            base = self.branches[item.base]
            number = item.fields["number"]
            if group := self.storage.merged(base, item.head, "squash", f"Merge group {next(self._ids)}"):
                branch = f"gh-readonly-queue/{item.base}/pr-{number}-{base}"
                job = self.queue_job(self.queue_workflow(group, "ci", "merge_group", branch))
                self.finish_job(job, "success" if passed else "failure", log)
                if passed:
                    self._merge(item, "squash", "", "")
            self._dequeue(item, "failed_checks" if group else "merge_conflict", group)

    def end_external_build(self, state: str, reason: str) -> None:
        """Remove the first queued pull request, after another CI service has reported on its merge group."""
        self._user = "maintainer"
        item = self.queue[0]
        group = self.storage.merged(self.branches[item.base], item.head, "squash", f"Group {next(self._ids)}")
        self.repos_create_commit_status(group, "test", state=state, description="built elsewhere")
        self._dequeue(item, reason, group)

    def dequeue(self, number: int) -> None:
        """Remove a pull request from the merge queue, as a person can."""
        self._dequeue(self.items[number])

    def _require_rules(self, item: Item, sha: str, *, bypass_rulesets: bool) -> None:
        if sha not in ("", item.head):
            raise Refusal(409, "Head branch was modified. Review and try the merge again.")
        is_exempt = self.permissions[self._user] == "admin" and not self.protection.get("enforce_admins")
        if not is_exempt and (rule := self._unmet_protection(item)):
            raise Refusal(405, rule)
        if not bypass_rulesets and (rule := self._unmet_ruleset(item)):
            raise Refusal(405, rule)

    def _merge(self, item: Item, method: str, title: str, body: str) -> str:
        if item not in self.queue and not self._allows(item, method):
            raise Refusal(405, f"The merge method {method} is not allowed on this repository.")
        title = title or f"{item.fields['title']} (#{item.fields['number']})"
        commit = self.storage.merged(self.branches[item.base], item.head, method, f"{title}\n\n{body}")
        if not commit:
            raise Refusal(405, "Pull Request is not mergeable")
        self.storage.git("update-ref", f"refs/heads/{item.base}", commit)
        if self.options["delete_branch_on_merge"]:
            self.storage.git("update-ref", "-d", f"refs/heads/{item.branch}")
        self._mark_merged(item, commit)
        self._synchronize()
        return commit

    def _mark_merged(self, item: Item, commit: str) -> None:
        item.merge = dict(commit=commit, merged_at=self._now(), by=self._account(self._user))
        self._record(item, "merged", commit_id=commit)
        self._change(item, state="closed")
        if item.base == "main":
            self._close_mentioned(item.fields["body"] or "")

    def _close_mentioned(self, text: str) -> None:
        for repository, number in _CLOSES.findall(text):
            if repository in ("", self.full_name) and (item := self.items.get(int(number))) and item.is_open:
                self._change(item, state="closed")


def _result(status: str, message: str, **details: str) -> Json:
    return dict(status=status, details=dict(message=message, **details))
