"""The people and the CI service around one repository, who act through the forge's own API and git."""

from __future__ import annotations

import os
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

import httpx

from tessera.repository import config

# `maintainer` owns the repository, `bot` may push to it, and `outsider` may only read it and comment.
ROLES = ("maintainer", "bot", "outsider")
TOKEN_VARIABLE = "FORGE_TEST_TOKEN"

Json = dict[str, Any]
Files = Mapping[str, str | None]  # by path; None deletes the file
Verdict = Literal["approved", "changes_requested", "commented"]
LineComment = tuple[str, int, str]  # path, line (negative in the old file), text


class Team(ABC):
    """A repository with a `main` branch, and what people can do with it. Lists have the forge's own JSON."""

    kind: Literal["gitea", "github"]
    ci_name: str  # of the job that waits for `finish_ci` after every push to a branch other than `main`
    api_path: str

    def __init__(self, origin: str, name: str, tokens: Mapping[str, str], directory: Path) -> None:
        self.origin = origin
        self.tokens = tokens
        self.repository = f"maintainer/{name}"
        self.url = f"{origin}/{self.repository}"
        self.env = {TOKEN_VARIABLE: tokens["bot"]}
        self.directory = directory  # the maintainer's clone
        # Loading the certificates for verification would take longer than most tests.
        self.http = httpx.Client(base_url=origin + self.api_path, trust_env=False, verify=False, timeout=None)

    def settings(self, **fields: Any) -> config.Forge:
        """Return the `[forge]` section with which `bot` reaches the repository, given `self.env`."""
        return config.Forge(**{"kind": self.kind, "url": self.url, "token_env": TOKEN_VARIABLE, **fields})

    def request(self, method: str, path: str, by: str = "maintainer", **options: Any) -> httpx.Response:
        """Send a request. A path without a leading slash is relative to the repository."""
        path = path if path.startswith("/") else f"/repos/{self.repository}/{path}".rstrip("/")
        headers = {"Authorization": f"token {self.tokens[by]}", **options.pop("headers", {})}
        return self.http.request(method, path, headers=headers, **options)

    def call(self, method: str, path: str, by: str = "maintainer", /, **body: Any) -> Any:
        """Send a request that must succeed, and return its JSON."""
        response = self.request(method, path, by, json=body or None)
        assert response.is_success, f"{method} {path}: {response.status_code} {response.text}"
        return response.json() if response.content else None

    def listed(self, path: str, **query: Any) -> list[Json]:
        """Return every page of a list, oldest first."""
        response = self.request("GET", path, params=query)
        items = response.raise_for_status().json()
        while "next" in response.links:
            response = self.request("GET", path, params=httpx.URL(response.links["next"]["url"]).params)
            items += response.raise_for_status().json()
        return sorted(items, key=lambda item: item["id"])

    # Issues. Pull requests share their numbers, labels and comments.

    def open_issue(self, title: str, body: str = "", *, label: str = "", by: str = "maintainer") -> int:
        """Open an issue and return its number. The maintainer adds the label."""
        number = self.call("POST", "issues", by, title=title, body=body)["number"]
        if label:
            self.label(number, label)
        return number

    def edit_issue(self, number: int, *, by: str = "maintainer", **fields: str) -> None:
        """Change an issue's `title`, `body` or `state`."""
        self.call("PATCH", f"issues/{number}", by, **fields)

    def close(self, number: int) -> None:
        """Close an issue or a pull request."""
        self.edit_issue(number, state="closed")

    def reopen(self, number: int) -> None:
        """Reopen an issue or a pull request."""
        self.edit_issue(number, state="open")

    def label(self, number: int, name: str) -> None:
        """Add a label, which is created if necessary."""
        self.call("POST", f"issues/{number}/labels", labels=[self._label_key(name)])

    def unlabel(self, number: int, name: str) -> None:
        """Remove a label."""
        self.call("DELETE", f"issues/{number}/labels/{self._label_key(name)}")

    @abstractmethod
    def rename_label(self, old: str, new: str) -> None:
        """Rename a label, which stays on its issues."""

    def comment(self, number: int, body: str, *, by: str = "maintainer") -> int:
        """Comment on an issue or a pull request, and return the comment's id."""
        return self.call("POST", f"issues/{number}/comments", by, body=body)["id"]

    def edit_comment(self, comment_id: int, body: str) -> None:
        """Replace a comment's text."""
        self.call("PATCH", f"issues/comments/{comment_id}", body=body)

    def delete_comment(self, comment_id: int) -> None:
        """Delete a comment."""
        self.call("DELETE", f"issues/comments/{comment_id}")

    def issue(self, number: int) -> Json:
        """Return an issue."""
        return self.call("GET", f"issues/{number}")

    def issues(self) -> list[Json]:
        """Return the issues in every state, without pull requests."""
        return [issue for issue in self.listed("issues", state="all") if not issue.get("pull_request")]

    def comments(self, number: int) -> list[Json]:
        """Return the conversation of an issue or a pull request."""
        return self.listed(f"issues/{number}/comments")

    @abstractmethod
    def add_dependency(self, number: int, *, blocked_by: int) -> None:
        """Make an issue depend on another."""

    @abstractmethod
    def _label_key(self, name: str) -> str | int:
        """Return the value by which the API identifies a label."""

    # Pull requests and CI.

    def open_pull(self, branch: str, title: str = "A change", body: str = "", *, by: str = "bot") -> int:
        """Open a pull request into `main`, and return its number."""
        return self.call("POST", "pulls", by, head=branch, base="main", title=title, body=body)["number"]

    def pull(self, number: int) -> Json:
        """Return a pull request."""
        return self.call("GET", f"pulls/{number}")

    def pulls(self, state: str = "all") -> list[Json]:
        """Return the pull requests. A merged one has `merged_at`."""
        return self.listed("pulls", state=state)

    def reviews(self, number: int) -> list[Json]:
        """Return a pull request's reviews."""
        return self.listed(f"pulls/{number}/reviews")

    def review(
        self,
        number: int,
        verdict: Verdict,
        body: str | None = None,
        lines: Sequence[LineComment] = (),
        *,
        by: str = "maintainer",
        commit: str | None = None,
    ) -> int:
        """Review a pull request, by default at its current head, and return the review's id."""
        approve = "APPROVED" if self.kind == "gitea" else "APPROVE"
        event = {"approved": approve, "changes_requested": "REQUEST_CHANGES", "commented": "COMMENT"}[verdict]
        commit = commit or self.pull(number)["head"]["sha"]
        if body is None:
            body = "LGTM" if verdict == "approved" else "Reviewed."
        fields = dict(event=event, body=body, commit_id=commit, comments=self._line_comments(lines))
        return self.call("POST", f"pulls/{number}/reviews", by, **fields)["id"]

    def _line_comments(self, lines: Sequence[LineComment]) -> list[Json]:
        return [dict(path=path, body=text, **self._line_fields(line)) for path, line, text in lines]

    @abstractmethod
    def _line_fields(self, line: int) -> Json:
        """Return the fields that place a comment on a line."""

    @abstractmethod
    def requested_reviewers(self, number: int) -> list[str]:
        """Return the accounts that have been asked for a review, and have not submitted one since."""

    def dismiss(self, number: int, review_id: int) -> None:
        """Dismiss a review."""
        method = "POST" if self.kind == "gitea" else "PUT"
        self.call(method, f"pulls/{number}/reviews/{review_id}/dismissals", message="Dismissed.")

    def post_status(self, commit: str, state: str, name: str = "external", description: str = "") -> None:
        """Report `pending`, `success`, `failure` or `error` as an external CI service, which has no log."""
        self.call("POST", f"statuses/{commit}", state=state, context=name, description=description)

    @abstractmethod
    def finish_ci(self, commit: str, *, passed: bool = True, log: str = "ok") -> None:
        """Finish the job that the forge's own CI queued when a commit was pushed."""

    @abstractmethod
    def merge(self, number: int, method: Literal["merge", "squash", "rebase"] = "squash") -> None:
        """Merge a pull request as the maintainer. The branch's rules must be met."""

    @abstractmethod
    def protect(self, *, ci: bool = True, approvals: int = 1) -> None:
        """Let only the maintainer push to `main`. Merging then needs CI, and approvals of the latest diff."""

    # Git.

    def git_url(self, by: str = "bot") -> str:
        """Return the repository's HTTP address with an account's credentials."""
        return self.url.replace("://", f"://{by}:{self.tokens[by]}@") + ".git"

    def fetch_url(self) -> str:
        """Return the cheapest address from which git can fetch."""
        return self.git_url()

    def send(self, git: Callable[..., str], refspec: str, by: str = "maintainer") -> None:
        """Push from the repository in which `git` runs."""
        git("push", "--quiet", self.git_url(by), refspec)

    def git(self, *arguments: str, by: str = "maintainer") -> str:
        """Run git in the maintainer's clone, and return its output."""
        env = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1", "GIT_TERMINAL_PROMPT": "0"}
        identity = ["-c", f"user.name={by}", "-c", f"user.email={by}@example.org"]
        command = ["git", *identity, "-c", "maintenance.auto=false", *arguments]
        done = subprocess.run(command, cwd=self.directory, env=env, capture_output=True, text=True)
        assert done.returncode == 0, f"git {arguments[0]}: {done.stderr}"
        return done.stdout.strip()

    def fetch(self) -> dict[str, str]:
        """Fetch every branch as `origin/NAME`, and return their commits by name."""
        self.git("fetch", "--quiet", "--prune", self.fetch_url(), "+refs/heads/*:refs/remotes/origin/*")
        listed = self.git("for-each-ref", "--format=%(refname:lstrip=3) %(objectname)", "refs/remotes/origin")
        return dict(line.split() for line in listed.splitlines())

    def files(self, branch: str = "main") -> dict[str, str]:
        """Return the text of a branch's files by path."""
        self.git("checkout", "--quiet", "--detach", self.fetch()[branch])
        return {path: (self.directory / path).read_text() for path in self.git("ls-files").splitlines()}

    def push(
        self, branch: str, files: Files, message: str = "Change files", *, by: str = "maintainer"
    ) -> str:
        """Add a commit to a branch, which starts at `main` if it is new, and return the commit."""
        if heads := self.fetch():
            self.git("checkout", "--quiet", "--detach", heads.get(branch, heads["main"]))
        self._commit(files, message, by)
        try:
            self.send(self.git, f"HEAD:refs/heads/{branch}", by)
        except AssertionError:
            if self.fetch().get(branch) == heads.get(branch):
                raise
            return self.push(branch, files, message, by=by)  # Tessera has pushed or merged meanwhile
        return self.git("rev-parse", "HEAD")

    def _commit(self, files: Files, message: str, by: str = "maintainer") -> None:
        for name, text in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink() if text is None else path.write_text(text)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", message, by=by)

    def set_up(self, files: Files | None = None, *, ci: bool = True, protected: bool = True) -> None:
        """Create the repository and push its first commit. Without `ci`, pushes start no jobs."""
        self.call("POST", "/user/repos", name=self.repository.partition("/")[2])
        self.call("PUT", "collaborators/bot", permission="write" if self.kind == "gitea" else "push")
        self.directory.mkdir(parents=True)
        self.git("init", "--quiet", "--template=")
        workflow = {".github/workflows/ci.yml": _WORKFLOW} if ci else {}
        self._commit({**(files or {"README.md": "A project.\n"}), **workflow}, "Start the project")
        self.send(self.git, "HEAD:refs/heads/main")
        if protected:
            self.protect(ci=ci)


_WORKFLOW = """\
name: ci
on:
  push:
    branches-ignore: [main]
jobs:
  test:
    runs-on: tests
    steps:
      - run: make test
"""
