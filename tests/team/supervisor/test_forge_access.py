"""Every type of token works for the API and for git, and `tessera up` says what a token lacks."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from httpx import Request, Response

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.forges.connect import open_forge
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.command import GitError
from tessera.repository.git.remote import PushRejected, Remote
from tessera.repository.git.repository import Repository
from tessera.repository.processes import known_secrets
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.validation import require_forge
from tessera.testing import World
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.github.team import GitHubTeam
from tests.repository.forges.github.tokens import ACTIONS_LOGIN, APP_LOGIN, Kind
from tests.repository.forges.serving import Server
from tests.repository.forges.team import TOKEN_VARIABLE, Team
from tests.support.team.project import Project

FEATURES = {"pull_requests": config.PullRequests(merge=True), "issues": config.Issues("agent")}
LANDING = config.Landing(push="origin", into="main")
BRANCH = "tessera-pr/fix"


class Setup:
    """A checkout whose remote is a team's repository, and whose git has no credentials."""

    def __init__(self, project: Project, team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
        self.project = project
        self.team = team
        self._monkeypatch = monkeypatch
        self.settings = team.settings(**FEATURES)
        for name in ("GIT_ASKPASS", "SSH_ASKPASS", "GITHUB_ACTIONS"):
            monkeypatch.delenv(name, raising=False)
        project.git("remote", "add", "origin", f"{team.url}.git")
        self.use(team.tokens["bot"])

    def use(self, token: str) -> None:
        self._monkeypatch.setenv(TOKEN_VARIABLE, token)

    def check(self, landing: config.Landing = LANDING) -> str:
        """Run the start-up check, and return its messages."""
        settings = config.TeamConfig((config.Agents(command="true"),), landing=landing, forge=self.settings)
        messages: list[str] = []
        require_forge(settings, Checkout(self.project.path), os.environ, messages.append, real_runtime())
        return "\n".join(messages)

    def problems(self, landing: config.Landing = LANDING) -> str:
        """Run the start-up check, which must fail, and return its error."""
        with pytest.raises(InvalidRequest) as refusal:
            self.check(landing)
        return refusal.value.detail

    def change(self, path: str) -> tuple[Remote, str]:
        """Create a commit on top of the remote's `main` that adds a file."""
        repository = Repository(self.project.path, real_runtime(), LANDING, forge=self.settings)
        git = repository.clone.git
        remote = repository.remote
        assert remote is not None
        tip = str(remote.fetch("main"))
        index = {"GIT_INDEX_FILE": str(self.project.path.parent / "index")}
        blob = git.text("hash-object", "-w", "--stdin", stdin=b"text")
        git.run("read-tree", tip, env=index)
        git.run("update-index", "--add", "--cacheinfo", f"100644,{blob},{path}", env=index)
        return remote, git.text("commit-tree", git.text("write-tree", env=index), "-p", tip, "-m", "Fix")


@pytest.fixture
def github(make_team: Callable[..., Any]) -> GitHubTeam:
    team = make_team("github", protected=False)
    team.open_issue("Fix it", label="agent")
    return team


@pytest.fixture
def setup(project: Project, github: GitHubTeam, monkeypatch: pytest.MonkeyPatch) -> Setup:
    return Setup(project, github, monkeypatch)


@pytest.mark.parametrize(
    ("kind", "author", "warning"),
    [
        ("classic", "bot", "add `workflow` to the token's scopes"),
        ("fine-grained", "bot", "cannot read check runs"),
        ("app", APP_LOGIN, ""),
        ("actions", ACTIONS_LOGIN, "pushes start no workflows"),
    ],
)
def test_a_token_alone_takes_an_issue_to_a_merge(
    setup: Setup,
    github: GitHubTeam,
    world: World,
    tmp_path: Path,
    kind: Kind,
    author: str,
    warning: str,
) -> None:
    server = github.server
    file = tmp_path / "token"
    start = time.time()

    def pass_hours(hours: int) -> None:
        server.clock = lambda: start + hours * 3600
        file.write_text(server.issue_token(kind))

    setup.use(server.issue_token(kind, ["repo"] if kind == "classic" else None))
    if kind == "app":
        assert "set `token_command`" in setup.check()
        setup.settings = github.settings(**FEATURES, token_env=None, token_command=f"cat {file}")
    pass_hours(0)
    _, *warnings = setup.check().splitlines()
    assert [warning in line for line in warnings] == ([True] if warning else [])
    assert (len(github.issues()), github.pulls(), list(github.fetch())) == (1, [], ["main"])

    with closing(open_forge(setup.settings, os.environ, world.runtime())) as forge:
        (issue,) = forge.open_issues("agent")
        assert forge.is_trusted(issue.author)
        comment = forge.add_comment(issue.number, "Working")
        assert (comment.author, forge.is_own_account(author)) == (author, True)
        pass_hours(2)
        remote, commit = setup.change("fix")
        remote.push(commit, BRANCH)
        pass_hours(4)
        pull = forge.create_pull_request(BRANCH, "main", "Fix", "")
        assert [check.state for check in forge.checks(commit)] == ([] if kind == "actions" else ["pending"])
        github.finish_ci(commit)
        assert [check.state for check in forge.checks(commit)] == ["passed"]
        assert forge.merge(pull.number, commit, "squash", "Fix")
        forge.edit_comment(comment.id, "Merged")
        forge.close_issue(issue.number)
    remote.delete_branch(BRANCH, commit)
    assert (list(github.fetch()), github.files()["fix"]) == (["main"], "text")
    with pytest.raises(PushRejected, match='needs the permission "Workflows: Read and write"'):
        remote.push(setup.change(".github/workflows/new.yml")[1], BRANCH)


def test_all_missing_permissions_are_named_as_github_names_them(setup: Setup, github: GitHubTeam) -> None:
    server = github.server
    setup.use(server.issue_token("fine-grained", ["contents=read", "issues=read", "pull_requests=read"]))
    problems = setup.problems()
    for name in ("Issues", "Pull requests", "Contents"):
        assert f'add "{name}: Read and write" to the token\'s repository permissions' in problems
    for text in ('"Actions: Read-only"', '"Commit statuses: Read-only"', "git cannot push"):
        assert text in problems

    setup.use(server.issue_token("app", ["contents=write", "pull_requests=write"]))
    assert '"Issues: Read and write" to the App\'s' in setup.problems()
    setup.use(server.issue_token("classic", ["read:org"]))
    assert "add `repo` to the token's scopes" in setup.problems()
    setup.use(server.issue_token("actions", ["contents=write"]))
    assert "add `pull-requests: write` under `permissions`" in setup.problems()
    setup.use(server.issue_token("actions"))
    server.repository.lets_actions_open_pulls = False
    assert setup.problems().splitlines()[1:] == [
        "  the token cannot open pull requests: allow GitHub Actions to create them in the repository's"
        " Settings > Actions > General"
    ]


def test_settings_that_conflict_with_the_rules_are_reported(setup: Setup, github: GitHubTeam) -> None:
    squash = config.Landing(push="origin", into="main", strategy="squash")
    github.call("PATCH", "", allow_squash_merge=False)
    assert 'set `strategy` under [landing] to "merge" or "rebase"' in setup.problems(squash)
    assert "warning" not in setup.check()
    github.add_ruleset(approvals=2, methods=["rebase", "squash"])
    assert setup.problems(squash).endswith('to "rebase"')
    assert "bot cannot approve its own pull requests" in setup.check()
    github.add_ruleset(merge_queue=True)
    setup.check(squash)

    github.server.repository.other_branches_rule = {"type": "creation"}
    assert "the ruleset 'Branches' forbids creating" in setup.problems()
    setup.project.git("remote", "set-url", "origin", github.git_url("maintainer"))
    assert "warning: the ruleset 'Branches'" in setup.check()

    github.server.api_versions = []
    setup.settings = github.settings(issues=config.Issues("agents"))
    messages = setup.check()
    for text in ("main is protected", "has no label 'agents'", "does not support version 2022-11-28"):
        assert text in messages


def test_rules_about_commits_are_checked_at_the_start(setup, github):
    repository = github.server.repository
    repository.rulesets.append([{"type": "required_signatures"}])
    assert "the ruleset 'Main' requires signed commits" in setup.problems()
    setup.project.git("config", "commit.gpgsign", "true")
    assert "ruleset" not in setup.check()

    def require(kind, operator, pattern, negate=False):
        parameters = {"operator": operator, "pattern": pattern, "negate": negate}
        repository.other_branches_rule = {"type": f"{kind}_pattern", "parameters": parameters}

    require("commit_author_email", "ends_with", "@company.test")
    assert "must end with '@company.test', but git commits as" in setup.problems()
    require("committer_email", "regex", ".@.", negate=True)
    assert "must not match '.@.'" in setup.problems()
    require("committer_email", "contains", "@")
    assert "ruleset" not in setup.check()
    require("branch_name", "starts_with", "feature/")
    assert "exclude tessera-pr/* from it" in setup.problems()
    for kind, pattern in (
        ("commit_message", "^feat"),
        ("branch_name", "-[0-9]"),
        ("committer_email", r"\pL"),
    ):
        require(kind, "regex", pattern)
        assert "warning: the ruleset 'Branches'" in setup.check()


def test_git_uses_the_token_only_for_the_forge_and_never_stores_it(
    project: Project, make_team: Callable[..., Team], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    team = make_team("gitea", ci=False, protected=False)
    team.call("PATCH", "", private=True)
    setup = Setup(project, team, monkeypatch)
    secret = team.tokens["bot"]
    store = tmp_path / "credentials"
    seen = tmp_path / "seen"
    trace = tmp_path / "trace"
    project.git("config", "credential.helper", f"store --file {store}")
    (tmp_path / "global").write_text(f"[trace2]\nnormalTarget = {trace}\n")  # lists every command line
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "global"))
    hook = f"#!/bin/sh\n(echo $1; cat; env) >> {seen}; ! grep -q rejected {seen}"
    project.write(".git/hooks/pre-push", hook, executable=True)

    assert "has no label 'agent'" in setup.check()
    remote, commit = setup.change("fix")
    remote.push(commit, BRANCH)
    assert seen.read_text().startswith(f"origin\n{commit} {commit} refs/heads/{BRANCH} {'0' * 40}\n")
    with pytest.raises(PushRejected):
        remote.push(commit, "tessera-pr/rejected")
    assert team.fetch().keys() == {"main", BRANCH}
    assert "credential." in trace.read_text()
    assert not [path for path in tmp_path.rglob("*") if _holds(path, secret, outside=team.directory)]

    requests: list[Request] = []
    login = Response(401, headers={"www-authenticate": 'Basic realm="other"'})
    with closing(Server(lambda request: requests.append(request) or login)) as other:
        # The URL mentions the forge, so only the scope of the credential helper keeps the token back.
        project.git("config", "credential.useHttpPath", "true")
        project.git("remote", "set-url", "origin", f"{other.origin}/{setup.settings.address.host}/a.git")
        with pytest.raises(GitError, match="could not read Username"):
            remote.fetch("main")
        assert "git cannot push" in setup.problems()
    assert {request.headers.get("authorization") for request in requests} == {None}


def test_agents_cannot_change_or_reveal_what_the_token_command_uses(
    project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def settings(command: str) -> config.Forge:
        return config.Forge("gitea", "http://127.0.0.1/team/project", token_command=command)

    script = project.write(".git/token.sh", "echo value", executable=True)
    (tmp_path / "link").symlink_to(script)
    for command in (f"sh {script}", f"'{tmp_path}/link' --new"):
        team_config = config.TeamConfig((config.Agents(command="true"),), forge=settings(command))
        with pytest.raises(InvalidRequest, match="move the file out of"):
            require_forge(team_config, Checkout(project.path), os.environ, print, real_runtime())
        with pytest.raises(InvalidRequest, match="move the file out of"):  # as in `work` and `land`
            Repository(project.path, real_runtime(), forge=team_config.forge)
    monkeypatch.chdir(project.path)
    with pytest.raises(InvalidRequest, match=r"`token_command` under .* failed"):
        open_forge(settings("sh .git/token.sh"), os.environ, real_runtime())

    forge = settings(f'test -d "$HOME" -o -d {tmp_path} && echo "made-from-${{APP_KEY}}"')
    monkeypatch.setenv("APP_KEY", "private")
    assert "made-from-private" in known_secrets.of_worker(
        WorkerSpec("a", ".", ("fixes",), forge=forge), real_runtime()
    )
    visible = Repository(project.path, real_runtime(), forge=forge).without_tokens(
        {"APP_KEY": "private", "HOME": "/home"}
    )
    assert visible == {"HOME": "/home"}


def _holds(path: Path, secret: str, *, outside: Path) -> bool:
    return path.is_file() and not path.is_relative_to(outside) and secret.encode() in path.read_bytes()
