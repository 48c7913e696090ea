"""What only Gitea does: organizations, page sizes, renaming, job states, patterns and private logs."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.forges import client
from tessera.repository.forges.connect import check, open_forge
from tessera.repository.forges.model import HIDDEN_ISSUE, IssueLink, MergeRefused
from tessera.testing import World
from tests.repository.forges.gitea import Gitea, GiteaTeam
from tests.repository.forges.team import TOKEN_VARIABLE, Team
from tests.support.waiting import until


@pytest.fixture
def empty(gitea: Gitea, request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Team]:
    """A team whose repository does not exist yet. Pushing to Gitea is slow."""
    team = GiteaTeam(gitea, request.node.name[5:35].strip("_"), tmp_path)
    with closing(team.http):
        yield team


def _warnings(settings: config.Forge, env: dict[str, str]) -> list[str]:
    return [
        line.removeprefix("warning: ")
        for line in check(settings, env, real_runtime())
        if line.startswith("warning: ")
    ]


def test_only_proven_write_access_is_trusted_in_an_organization(empty: Team, world: World) -> None:
    team = empty
    team.call("POST", "/orgs", username="company")
    team.call("POST", "/orgs/company/repos", name="project")
    team.repository = "company/project"

    def add_team(name: str, code: str, *members: str) -> int:
        units = {"repo.code": code, "repo.pulls": code, "repo.issues": "write"}
        number = team.call("POST", "/orgs/company/teams", name=name, permission="read", units_map=units)["id"]
        for path in ("repos/company/project", *(f"members/{member}" for member in members)):
            team.call("PUT", f"/teams/{number}/{path}")
        return number

    developers = add_team("developers", "write", "bot")
    add_team("readers", "read", "outsider")
    settings = team.settings(url=f"{team.origin}/company/project", trusted=("Listed", "ghost"))
    with closing(open_forge(settings, team.env, world.runtime())) as forge:
        assert "outsider" in [user["login"] for user in team.call("GET", "assignees", "bot")]
        trusted = list(filter(forge.is_trusted, ("maintainer", "bot", "outsider", "LISTED", "Ghost")))
        assert trusted == ["maintainer", "bot", "LISTED"]
        (warning,) = _warnings(settings, team.env)
        assert "add the account to `trusted`" in warning
        team.call("POST", "/orgs/company/labels", name="shared", color="#336699")
        assert (forge.has_label("shared"), forge.has_label("other")) == (True, False)

        team.call("PUT", f"/teams/{developers}/members/outsider")
        assert not forge.is_trusted("Outsider")
        world.pass_seconds(300)
        assert forge.is_trusted("Outsider")


def test_lists_span_pages_and_survive_a_new_name(empty: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    team = empty
    team.call("POST", "/user/repos", name=team.repository.partition("/")[2])
    team.call("PUT", "collaborators/bot", permission="write")
    *blockers, blocked = numbers = [team.open_issue("An issue", label="a,b") for _ in range(4)]
    for number in blockers:
        team.add_dependency(blocked, blocked_by=number)
    team.call("POST", "/user/repos", name="hidden", private=True)
    team.call("POST", "/repos/maintainer/hidden/issues", title="Hidden")
    team.call("POST", f"issues/{blocked}/dependencies", owner="maintainer", repo="hidden", index=1)
    monkeypatch.setattr(client, "PAGE_ITEMS", 2)
    with closing(open_forge(team.settings(), team.env, real_runtime())) as forge:
        team.call("PATCH", "", name="renamed")
        (warning,) = _warnings(team.settings(), team.env)
        assert warning == f"{team.repository} has been renamed to maintainer/renamed"
        assert [issue.number for issue in forge.open_issues("a,b")] == numbers
        visible = [IssueLink(team.repository, number, True) for number in blockers]
        assert set(forge.blocked_by(blocked)) == {*visible, HIDDEN_ISSUE}
        forge.add_comment(blocked, "Written after a redirect")
        assert len(forge.comments(blocked)) == 1

        team.repository = "maintainer/renamed"
        team.call("PATCH", "", has_issues=True, internal_tracker={"enable_issue_dependencies": False})
        assert forge.blocked_by(blocked) == []


def test_a_token_that_can_only_read_is_refused(empty: Team) -> None:
    team = empty
    password = secrets.token_hex()
    team.call("POST", "/user/repos", name=team.repository.partition("/")[2])
    account = {"username": "reader", "email": "reader@example.org", "must_change_password": False}
    team.call("POST", "/admin/users", "operator", **account, password=password)
    team.call("PUT", "collaborators/reader", permission="write")
    wanted = {"name": "tests", "scopes": ["read:user", "write:issue", "read:repository"]}
    token = team.http.post("/users/reader/tokens", json=wanted, auth=("reader", password)).json()["sha1"]
    with pytest.raises(InvalidRequest, match=r"required=\[write:repository"):
        list(
            check(team.settings(pull_requests=config.PullRequests()), {TOKEN_VARIABLE: token}, real_runtime())
        )


_WORKFLOW = """\
name: ci
on: {push: {branches-ignore: [main]}}
jobs:
  test: {runs-on: tests, steps: [run: make test]}
  deploy: {runs-on: tests, needs: test, steps: [run: make deploy]}
"""


def test_jobs_rules_and_threads_are_read_as_gitea_means_them(
    make_team: Callable[..., GiteaTeam], world: World
) -> None:
    team = make_team("gitea", {".github/workflows/ci.yml": _WORKFLOW}, ci=False, protected=False)
    head = team.push("fix", {"a": "1\n"})
    number = team.open_pull("fix")
    pattern = r"*/{lint,test} \[?\]"
    name = "other/ci/test [1]"
    protection = dict(enable_status_check=True, status_check_contexts=[pattern], required_approvals=1)
    team.call("POST", "branch_protections", rule_name="m*", **protection)
    team.call("PATCH", "", has_pull_requests=True, allow_rebase=False)
    with closing(open_forge(team.settings(), team.env, world.runtime())) as forge:

        def states() -> list[str]:
            return [job.state for job in sorted(forge.checks(head), key=lambda job: job.name)]

        until(lambda: states() == ["pending", "pending"])  # Gitea calls a job that needs another "blocked"
        team.finish_job(head, "cancelled")
        until(lambda: states() == ["skipped", "cancelled"])

        team.review(number, "commented", lines=[("a", 1, "Why?")], by="outsider")
        team.review(number, "approved", lines=[("a", 1, "Please explain.")])
        question, reply = (comment for review in forge.reviews(number) for comment in review.comments)
        assert (question.reply_to, reply.reply_to, reply.author) == (None, question.id, "maintainer")

        rules = forge.rules("main")
        assert (rules.required_checks, rules.approvals, rules.methods) == ((pattern,), 1, ("merge", "squash"))
        assert (rules.matches(pattern, name), rules.matches(pattern, "ci/build [1]")) == (True, False)
        with pytest.raises(MergeRefused, match=r"rebase is disabled \(allowed: merge, squash\)"):
            forge.merge(number, head, "rebase", "Fix")
        until(lambda: team.pull(number)["mergeable"])
        team.post_status(head, "success", "ci/build [1]")
        with pytest.raises(MergeRefused, match="required status checks"):
            forge.merge(number, head, "merge", "Fix")
        team.post_status(head, "success", name)
        assert forge.merge(number, head, "merge", "Fix")


@pytest.mark.slow
def test_the_owner_gets_the_logs_of_a_private_repository(make_team: Callable[..., Team]) -> None:
    for _ in range(2):  # the second run's number differs from its id
        team = make_team("gitea")
        commit = team.push("fix", {"a": "1"})
        team.finish_ci(commit, passed=False, log=f"{team.repository} failed")
    settings = team.settings(pull_requests=config.PullRequests())

    def read_as(role: str) -> tuple[str, list[str]]:
        with closing(open_forge(settings, {TOKEN_VARIABLE: team.tokens[role]}, real_runtime())) as forge:
            (job,) = forge.checks(commit)
            return forge.log_end(job, 100), _warnings(settings, {TOKEN_VARIABLE: team.tokens[role]})

    assert read_as("bot") == (f"{team.repository} failed", [])
    team.call("PATCH", "", private=True)
    assert read_as("maintainer") == (f"{team.repository} failed", [])
    log, (warning,) = read_as("bot")
    assert log == ""
    assert "no logs of failed jobs" in warning
