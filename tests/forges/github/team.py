"""A team on the fake GitHub."""

from __future__ import annotations

from pathlib import Path

from tests.forges.github.server import API_PATH, GitHub
from tests.forges.team import Team


class GitHubTeam(Team):
    """A team with a separate server, whose clock, page size and rate limits a test may change."""

    kind = "github"
    ci_name = "test"
    api_path = API_PATH

    def __init__(self, server: GitHub, name: str, directory: Path) -> None:
        super().__init__(server.origin, name, server.tokens, directory)
        self.server = server

    def _label_key(self, name: str) -> str:
        return name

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

    def finish_ci(self, commit: str, *, passed: bool = True, log: str = "ok") -> None:
        """Finish a commit's queued jobs. If there are none, run its job again."""
        repository = self.server.repository
        with self.server.lock:
            queued = [
                run for run in repository.check_runs if run["head_sha"] == commit and not run["conclusion"]
            ]
            for run in queued or [repository.queue_job(commit)]:
                repository.finish_job(run, "success" if passed else "failure", log)
