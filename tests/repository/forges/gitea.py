"""A real Gitea on loopback, and a team that uses it."""

from __future__ import annotations

import os
import pwd
import secrets
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

import httpx

from tests.repository.forges.team import ROLES, Json, Team
from tests.support.waiting import until
from tests.system.agents import ordinary_user

PROGRAM = Path(__file__).parents[3] / ".venv/gitea/bin/gitea"
_SETTINGS = """\
RUN_USER = {user}
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://127.0.0.1:{port}/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 60000
[security]
INSTALL_LOCK = true
[oauth2]
ENABLED = false
JWT_SIGNING_ALGORITHM = HS256
[queue]
TYPE = channel
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
"""


class Gitea(NamedTuple):
    """A running server with an account for each role."""

    origin: str
    tokens: dict[str, str]


@contextmanager
def running() -> Iterator[Gitea]:
    """Start Gitea in this thread's network namespace. It refuses to run as root, so root switches user."""
    assert PROGRAM.exists(), "Gitea is not installed: run `make forges`"
    with tempfile.TemporaryDirectory(prefix="gitea-", ignore_cleanup_errors=True) as name:
        work = Path(name)
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        user = pwd.getpwuid(os.geteuid() or ordinary_user.USER_ID).pw_name
        (work / "custom/conf").mkdir(parents=True)
        (work / "custom/conf/app.ini").write_text(_SETTINGS.format(user=user, port=port))
        command = [*ordinary_user.prefix(work), str(PROGRAM), "web"]
        env = {"PATH": os.environ["PATH"], "HOME": name, "USER": user, "GITEA_WORK_DIR": name}
        env |= {"GOGC": "off", "GOMEMLIMIT": "400MiB", "GOMAXPROCS": "1"}  # saves CPU time, mostly in hooks
        with open(work / "log", "wb") as log:
            server = subprocess.Popen(command, cwd=work, env=env, stdout=log, stderr=log, process_group=0)
        try:
            origin = f"http://127.0.0.1:{port}"
            with httpx.Client(base_url=origin, trust_env=False, verify=False, timeout=500) as http:
                until(lambda: server.poll() is not None or _is_ready(http), 180)
                assert server.poll() is None, (work / "log").read_text()
                tokens = {role: _sign_up(http, role) for role in ("operator", *ROLES)}
            yield Gitea(origin, tokens)
        finally:
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()


def _is_ready(http: httpx.Client) -> bool:
    try:
        return http.get("/api/healthz").is_success
    except httpx.TransportError:
        return False


def _sign_up(http: httpx.Client, name: str) -> str:
    """Register an account and return a token for it. The first account becomes the site's administrator."""
    password = secrets.token_hex()
    form = {"user_name": name, "email": f"{name}@example.org", "password": password, "retype": password}
    assert http.post("/user/sign_up", data=form).is_redirect
    http.cookies.clear()
    wanted = {"name": "tests", "scopes": ["all"]}
    response = http.post(f"/api/v1/users/{name}/tokens", json=wanted, auth=(name, password))
    return response.raise_for_status().json()["sha1"]


class GiteaTeam(Team):
    """A team on Gitea. It acts as a runner of Gitea Actions, so that Gitea stores real job logs."""

    kind = "gitea"
    ci_name = "ci / test (push)"
    api_path = "/api/v1"

    def __init__(self, server: Gitea, name: str, directory: Path) -> None:
        super().__init__(server.origin, name, server.tokens, directory)
        self._labels: dict[str, int] = {}
        self._jobs: dict[str, list[str]] = {}  # started and unfinished, by commit

    def _label_key(self, name: str) -> int:
        if name not in self._labels:
            self._labels[name] = self.call("POST", "labels", name=name, color="#336699")["id"]
        return self._labels[name]

    def rename_label(self, old: str, new: str) -> None:
        self._labels[new] = self._labels.pop(old)
        self.call("PATCH", f"labels/{self._labels[new]}", name=new)

    def requested_reviewers(self, number: int) -> list[str]:
        latest = {review["user"]["login"]: review["state"] for review in self.reviews(number)}
        return [login for login, state in latest.items() if state == "REQUEST_REVIEW"]

    def _line_fields(self, line: int) -> Json:
        return {"old_position" if line < 0 else "new_position": abs(line)}

    def add_dependency(self, number: int, *, blocked_by: int) -> None:
        owner, repo = self.repository.split("/")
        self.call("POST", f"issues/{number}/dependencies", owner=owner, repo=repo, index=blocked_by)

    def protect(self, *, ci: bool = True, approvals: int = 1) -> None:
        self.call(
            "POST",
            "branch_protections",
            rule_name="main",
            enable_push=True,
            enable_push_whitelist=True,
            push_whitelist_usernames=["maintainer"],
            enable_status_check=ci,
            status_check_contexts=[self.ci_name] if ci else [],
            required_approvals=approvals,
            dismiss_stale_approvals=True,
            block_on_rejected_reviews=True,
        )

    def merge(self, number: int, method: str = "squash") -> None:
        def is_merged() -> bool:
            response = self.request("POST", f"pulls/{number}/merge", json={"Do": method})
            # Gitea looks for conflicts in the background after every push.
            assert response.is_success or "try again later" in response.text, response.text
            return response.is_success

        until(is_merged)

    def finish_ci(self, commit: str, *, passed: bool = True, log: str = "ok") -> None:
        self.finish_job(commit, "success" if passed else "failure", log)

    def finish_job(self, commit: str, conclusion: str, log: str = "ok") -> None:
        """End a commit's next job with "success", "failure", "cancelled" or "skipped"."""

        def has_started() -> bool:
            while not self._jobs.get(commit) and (task := self._as_runner("FetchTask").get("task")):
                self._jobs.setdefault(task["context"]["sha"], []).append(task["id"])
            return bool(self._jobs.get(commit))

        until(has_started)
        job = self._jobs[commit].pop()
        now = datetime.now(UTC).isoformat()
        rows = [{"time": now, "content": line} for line in log.splitlines()]
        self._as_runner("UpdateLog", taskId=job, rows=rows, noMore=True)
        result = f"RESULT_{conclusion.upper()}"
        step = {"result": result, "startedAt": now, "stoppedAt": now, "logLength": len(rows)}
        self._as_runner("UpdateTask", state={"id": job, "result": result, "stoppedAt": now, "steps": [step]})

    @cached_property
    def _runner(self) -> dict[str, str]:
        token = self.call("POST", "actions/runners/registration-token")["token"]
        runner = self._runner_call("Register", {}, dict(name="tests", token=token, labels=["tests"]))[
            "runner"
        ]
        return {"x-runner-uuid": runner["uuid"], "x-runner-token": runner["token"]}

    def _as_runner(self, method: str, **body: Any) -> Json:
        return self._runner_call(method, self._runner, body)

    def _runner_call(self, method: str, headers: dict[str, str], body: Json) -> Json:
        url = f"{self.origin}/api/actions/runner.v1.RunnerService/{method}"
        response = self.http.post(url, headers=headers, json=body)
        assert response.is_success, f"{method}: {response.text}"
        return response.json()
