"""The fake's bare git repository."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

import httpx

_UPDATE_HOOK = """\
#!/bin/sh
case "$1" in
refs/pull/*) echo "deny updating a hidden ref" >&2; exit 1 ;;
"$PROTECTED") echo "error: GH006: Protected branch update failed for $1." >&2; exit 1 ;;
esac
case " $QUEUED " in
*" $1 "*)
    echo "error: GH006: Protected branch update failed for $1." >&2
    echo "A pull request for this branch has been added to a merge queue." >&2
    exit 1 ;;
esac
"""


class Storage:
    """Serves git's HTTP protocol, and creates the commits of merges."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._env = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
        (path / "hooks").mkdir(parents=True)
        self.git("init", "--bare", "--initial-branch=main", "--template=")
        with (path / "config").open("a") as config:
            config.write("[receive]\nautogc = false\n")
        (path / "hooks/update").write_text(_UPDATE_HOOK)
        (path / "hooks/update").chmod(0o755)

    def attempt(self, *arguments: str) -> str | None:
        """Run git and return its output, or None if it fails."""
        command = ["git", "-c", "user.name=GitHub", "-c", "user.email=noreply@example.org", *arguments]
        done = subprocess.run(command, cwd=self.path, env=self._env, capture_output=True, text=True)
        return None if done.returncode else done.stdout.strip()

    def git(self, *arguments: str) -> str:
        """Run git, which must succeed, and return its output."""
        output = self.attempt(*arguments)
        assert output is not None, f"git {arguments} failed"
        return output

    def branches(self) -> dict[str, str]:
        """Return each branch's commit."""
        listed = self.git("for-each-ref", "--format=%(refname:lstrip=2) %(objectname)", "refs/heads")
        return dict(line.split() for line in listed.splitlines())

    def contains(self, commit: str, ancestor: str) -> bool:
        """Return True if a commit's history includes another commit."""
        return self.attempt("merge-base", "--is-ancestor", ancestor, commit) is not None

    def merged(self, base: str, head: str, method: str, message: str) -> str | None:
        """Create the commit that `base` becomes by a merge method, or return None for a conflict."""
        if method == "rebase":
            with tempfile.TemporaryDirectory() as tree:
                self.git("worktree", "add", "--detach", tree, head)
                failed = self.attempt("-C", tree, "rebase", "--force-rebase", base) is None
                return None if failed else self.git("-C", tree, "rev-parse", "HEAD")
        tree = self.attempt("merge-tree", "--write-tree", base, head)
        parents = ["-p", base] if method == "squash" else ["-p", base, "-p", head]
        return tree and self.git("commit-tree", tree, *parents, "-m", message)

    def hunk(self, base: str, head: str, path: str) -> str:
        """Return a file's diff in a pull request, without the lines that name the file."""
        return "".join(self.git("diff", f"{base}...{head}", "--", path).partition("@@")[1:])

    def serve(
        self, request: httpx.Request, path: str, user: str, protected: str, queued: list[str]
    ) -> httpx.Response:
        """Respond to a fetch or push. A push to the ref `protected` or to one of `queued` is refused."""
        env = self._env | {
            "GIT_PROJECT_ROOT": str(self.path),
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": request.headers.get("git-protocol", ""),
            "PATH_INFO": path,
            "QUERY_STRING": request.url.query.decode(),
            "REQUEST_METHOD": request.method,
            "CONTENT_TYPE": request.headers.get("content-type", ""),
            "HTTP_CONTENT_ENCODING": request.headers.get("content-encoding", ""),
            "REMOTE_USER": user,
            "PROTECTED": protected,
            "QUEUED": " ".join(queued),
        }
        done = subprocess.run(["git", "http-backend"], input=request.content, env=env, capture_output=True)
        head, _, body = done.stdout.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().splitlines())
        return httpx.Response(int(headers.pop("Status", "200")[:3]), headers=headers, content=body)
