"""The fake GitHub notices requests that GitHub's description forbids, and counts requests as GitHub does."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.repository.forges.github.description import Violation, find
from tests.repository.forges.github.server import GitHub
from tests.repository.forges.github.team import GitHubTeam

pytestmark = pytest.mark.external


@pytest.mark.parametrize(
    ("method", "path", "body", "message"),
    [
        ("POST", "pulls/1/merge", None, "no operation"),
        ("GET", "pulls?limit=50", None, "no query parameter limit"),
        ("GET", "pulls?state=merged", None, "parameter state"),
        ("GET", "pulls/first", None, "parameter pull_number"),
        ("POST", "pulls", {"head": "work"}, '"base" is a required property'),
        ("PUT", "pulls/1/merge", {"head_commit_id": "0"}, "head_commit_id"),
    ],
)
def test_an_invalid_request_fails_the_test(
    tmp_path: Path, method: str, path: str, body: Any, message: str
) -> None:
    server = GitHub(tmp_path, "project")
    team = GitHubTeam(server, "project", tmp_path)
    with team.http, pytest.raises(httpx.RemoteProtocolError):
        team.request(method, path, json=body)
    with pytest.raises(Violation, match=message):
        server.close()


@pytest.mark.parametrize(("status", "fields"), [(200, {"number": "1"}), (200, {"index": 1}), (409, {})])
def test_an_invalid_response_is_a_violation(status: int, fields: dict[str, Any]) -> None:
    operation, _ = find("GET", "/repos/maintainer/project/pulls/1")
    with pytest.raises(Violation):
        operation.document(status, fields)


def test_only_an_administrator_can_merge_past_the_queue(make_team: Callable[..., GitHubTeam]) -> None:
    team = make_team("github", protected=False)
    team.add_ruleset(merge_queue=True)
    team.push("fix", {"a": "1"})
    path = f"pulls/{team.open_pull('fix')}/merge"
    assert [team.request("PUT", path, by).status_code for by in ("bot", "maintainer")] == [405, 200]


def test_only_unchanged_responses_are_free(github_team: GitHubTeam) -> None:
    team = github_team
    server = github_team.server
    server.page_size_max = 2
    server.hourly_limit = 10
    for title in "abc":
        team.open_issue(title)
    assert [issue["title"] for issue in team.issues()] == ["a", "b", "c"]
    server.hourly_limit = 2
    conditional = {"If-None-Match": team.request("GET", "issues/1", "bot").headers["etag"]}
    unchanged = team.request("GET", "issues/1", "bot", headers=conditional)
    assert (unchanged.status_code, unchanged.headers["x-ratelimit-remaining"]) == (304, "1")
    server.limit_secondary(60, status=429)
    assert 0 < int(team.request("GET", "issues/1", "bot").headers["retry-after"]) <= 60
    server.limit_secondary(0)
    assert [team.request("GET", "issues/1", "bot").status_code for _ in range(2)] == [200, 403]
