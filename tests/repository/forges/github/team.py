"""A team on the fake GitHub."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from urllib.parse import quote

from tests.repository.forges.github.repository import COPILOT
from tests.repository.forges.github.server import API_PATH, GitHub
from tests.repository.forges.team import Json, LineComment, Team


class GitHubTeam(Team):
    """A team with a separate server, whose clock, page size and rate limits a test may change."""

    kind = "github"
    ci_name = "test"
    api_path = API_PATH

    def __init__(self, server: GitHub, name: str, directory: Path) -> None:
        super().__init__(server.origin, name, server.tokens, directory)
        self.server = server

    def fetch_url(self) -> str:
        return str(self.server.repository.storage.path)

    def send(self, git: Callable[..., str], refspec: str, by: str = "maintainer") -> None:
        """Skip HTTP if no rule can refuse the push."""
        repository = self.server.repository
        if by != "maintainer" or repository.queue:
            super().send(git, refspec, by)
            return
        with self.server.lock:
            git("push", "--quiet", self.fetch_url(), refspec)
            repository.pushed(by)

    def _label_key(self, name: str) -> str:
        return name

    def rename_label(self, old: str, new: str) -> None:
        self.call("PATCH", f"labels/{quote(old, safe='')}", new_name=new)

    def requested_reviewers(self, number: int) -> list[str]:
        return [user["login"] for user in self.pull(number)["requested_reviewers"]]

    def _line_fields(self, line: int) -> Json:
        return dict(line=abs(line), side="LEFT" if line < 0 else "RIGHT")

    def add_dependency(self, number: int, *, blocked_by: int) -> None:
        self.call("POST", f"issues/{number}/dependencies/blocked_by", issue_id=self.issue(blocked_by)["id"])

    def protect(
        self, *, ci: bool = True, approvals: int = 1, up_to_date: bool = False, admins: bool = True
    ) -> None:
        self.call(
            "PUT",
            "branches/main/protection",
            required_status_checks=dict(strict=up_to_date, contexts=[self.ci_name]) if ci else None,
            required_pull_request_reviews=dict(
                required_approving_review_count=approvals, dismiss_stale_reviews=True
            ),
            enforce_admins=admins,
            restrictions=None,
        )

    def merge(self, number: int, method: str = "squash") -> None:
        self.call("PUT", f"pulls/{number}/merge", merge_method=method)

    def add_ruleset(
        self,
        *,
        checks: Sequence[str] = (),
        approvals: int = 0,
        merge_queue: bool = False,
        methods: Sequence[str] | None = None,
        resolve_threads: bool = False,
        linear_history: bool = False,
    ) -> None:
        """Require pull requests for `main` with a ruleset, which administrators may bypass."""
        reviews = dict(
            required_approving_review_count=approvals, required_review_thread_resolution=resolve_threads
        )
        allowed = dict(allowed_merge_methods=list(methods or ("merge", "squash", "rebase")))
        rules: list[Json] = [dict(type="pull_request", parameters=reviews | allowed)]
        if checks:
            required = dict(required_status_checks=[{"context": name} for name in checks])
            rules.append(dict(type="required_status_checks", parameters=required))
        rules += [{"type": "merge_queue"}] if merge_queue else []
        rules += [{"type": "required_linear_history"}] if linear_history else []
        with self.server.lock:
            self.server.repository.rulesets.append(rules)

    def run_merge_queue(self, *, passed: bool = True, log: str = "ok") -> None:
        """Test each queued pull request, and squash it into `main` or remove it from the queue."""
        with self.server.lock:
            self.server.repository.run_merge_queue(passed=passed, log=log)

    def dequeue(self, number: int) -> None:
        """Remove a pull request from the merge queue."""
        with self.server.lock:
            self.server.repository.dequeue(number)

    def reply(self, number: int, comment_id: int, body: str, *, by: str = "maintainer") -> int:
        """Reply to a line comment, and return the reply's id."""
        return self.call("POST", f"pulls/{number}/comments/{comment_id}/replies", by, body=body)["id"]

    def hide_comment(self, comment_id: int) -> None:
        """Hide a comment on an issue as outdated."""
        with self.server.lock:
            self.server.repository.comments[comment_id][1]["minimized"] = {"reason": "outdated"}

    def review_as_copilot(self, number: int, body: str, lines: Sequence[LineComment]) -> None:
        """Submit a review as `COPILOT`, whose line comments have the author `Copilot`."""
        review = dict(pull_number=number, event="COMMENT", body=body, comments=self._line_comments(lines))
        with self.server.lock:
            self.server.repository.perform("pulls/create-review", COPILOT, review)

    def resolve_threads(self, number: int) -> None:
        """Resolve all review threads of a pull request."""
        with self.server.lock:
            self.server.repository.items[number].has_open_threads = False

    def queue_workflow(self, commit: str, name: str) -> Json:
        """Queue a workflow run that lists no jobs, and return it for `finish_workflow`."""
        with self.server.lock:
            return self.server.repository.queue_workflow(commit, name)

    def finish_workflow(self, handle: Json, conclusion: str = "success") -> None:
        """End a queued run with one job of the same name, or with none after a "startup_failure"."""
        repository = self.server.repository
        with self.server.lock:
            if conclusion == "startup_failure":
                repository.finish_workflow(handle, conclusion)
            else:
                repository.finish_job(repository.queue_job(handle, handle["name"]), conclusion)

    def report_job(self, commit: str, name: str, conclusion: str, log: str = "") -> None:
        """Give a job a conclusion, "waiting" or "spending_limit".

        A job that has finished runs again, and one that does not exist gets its own workflow.
        """
        repository = self.server.repository
        with self.server.lock:
            jobs = [job for job in repository.check_runs if (job["head_sha"], job["name"]) == (commit, name)]
            if not jobs or jobs[-1]["conclusion"]:
                run = repository.workflow_of(jobs[-1]) if jobs else repository.queue_workflow(commit, name)
                jobs.append(repository.queue_job(run, name))
            repository.finish_job(jobs[-1], conclusion, log)

    def finish_ci(self, commit: str, *, passed: bool = True, log: str = "ok") -> None:
        """Finish a commit's queued jobs. If there are none, run its job again."""
        repository = self.server.repository
        conclusion = "success" if passed else "failure"
        with self.server.lock:
            jobs = [
                job for job in repository.check_runs if (job["head_sha"], job["status"]) == (commit, "queued")
            ]
            for job in jobs:
                repository.finish_job(job, conclusion, log)
            if not jobs:
                self.report_job(commit, self.ci_name, conclusion, log)
