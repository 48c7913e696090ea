"""Both adapters behave alike: on a real Gitea, and on the GitHub fake."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.forges import connect
from tessera.repository.forges.model import Forge, ForgeNotFound, IssueLink, MergeRefused
from tessera.testing import World
from tests.repository.forges.team import TOKEN_VARIABLE, Team
from tests.support.waiting import until

FEATURES = {"pull_requests": config.PullRequests(), "issues": config.Issues("agent")}
BRANCH = "tessera/fix/1"


@pytest.fixture(params=["gitea", "github"])
def team(request: pytest.FixtureRequest, make_team: Callable[..., Team]) -> Team:
    """A repository whose `main` requires an approval, but no passed CI."""
    team = make_team(request.param, protected=False)
    team.protect(ci=False)
    return team


@pytest.fixture
def forge(team: Team, world: World) -> Iterator[Forge]:
    with closing(connect.open_forge(team.settings(**FEATURES), team.env, world.runtime())) as forge:
        yield forge


def test_an_issue_becomes_a_merged_pull_request(team: Team, forge: Forge) -> None:
    assert (forge.login(), forge.repository) == ("bot", team.repository)
    assert list(filter(forge.is_own_account, ("maintainer", "bot", "outsider"))) == ["bot"]
    trusted = [
        name for name in ("Maintainer", "bot", "outsider", "unknown", "ghost") if forge.is_trusted(name)
    ]
    assert trusted == ["Maintainer", "bot"]
    first = _use_issues(team, forge)
    _use_pull_requests(team, forge)

    (account,) = connect.check(team.settings(**FEATURES), team.env, real_runtime())
    assert " as bot, " in account
    assert forge.has_label("Agent")
    team.rename_label("agent", "ai/agent")
    assert (forge.has_label("agent"), forge.has_label("ai/agent")) == (False, True)
    assert len(forge.open_issues("ai/agent")) == 2

    with pytest.raises(InvalidRequest, match="outsider cannot push"):
        list(
            connect.check(
                team.settings(**FEATURES), {TOKEN_VARIABLE: team.tokens["outsider"]}, real_runtime()
            )
        )
    with pytest.raises(InvalidRequest, match=f"401.* from {TOKEN_VARIABLE} is invalid") as refusal:
        list(connect.check(team.settings(**FEATURES), {TOKEN_VARIABLE: "not-the-real-value"}, real_runtime()))
    assert "not-the-real-value" not in str(refusal.value)
    with pytest.raises(ForgeNotFound):
        forge.issue(first + 100)


def _use_issues(team: Team, forge: Forge) -> int:
    first = team.open_issue("First", "Text ✓", label="agent")
    second = team.open_issue("Second", label="agent", by="outsider")
    team.open_issue("Unlabelled")
    team.add_dependency(second, blocked_by=first)
    listed = [(issue.number, issue.author, issue.body) for issue in forge.open_issues("agent")]
    assert listed == [(first, "maintainer", "Text ✓"), (second, "outsider", "")]
    assert forge.open_issues("undefined") == []
    assert forge.blocked_by(second) == [IssueLink(team.repository, first, True)]

    status = forge.add_comment(first, "Started")
    extra = forge.add_comment(first, "Extra")
    team.edit_comment(team.comment(first, "Helo", by="outsider"), "Hello")
    forge.edit_comment(status.id, "Done")
    forge.delete_comment(extra.id)
    assert [(each.author, each.body) for each in forge.comments(first)] == [
        ("bot", "Done"),
        ("outsider", "Hello"),
    ]
    with pytest.raises(ForgeNotFound):
        forge.edit_comment(extra.id, "Gone")

    forge.close_issue(first)
    assert not forge.issue(first).is_open
    assert forge.blocked_by(second) == [IssueLink(team.repository, first, False)]
    assert forge.reopened_at(first) is None
    team.reopen(first)
    assert forge.reopened_at(first)
    return first


def _use_pull_requests(team: Team, forge: Forge) -> None:
    head = team.push(BRANCH, {"a.txt": "one\ntwo\n", "README.md": "Changed.\n"}, by="bot")
    assert forge.find_pull_request(BRANCH, "main") is None
    abandoned = forge.create_pull_request(BRANCH, "main", "Abandoned", "")
    forge.close_pull_request(abandoned.number)
    pull = forge.create_pull_request(BRANCH, "main", "Draft", "")
    assert forge.create_pull_request(BRANCH, "main", "Again", "").number == pull.number != abandoned.number
    forge.edit_pull_request(pull.number, "Fix", "Why")
    (listed,) = forge.open_pull_requests()
    assert (listed.title, listed.body, listed.branch, listed.head) == ("Fix", "Why", BRANCH, head)
    assert (listed.state, listed.merge_commit) == ("open", None)

    team.finish_ci(head, passed=False, log="\x1b[31mtest_a failed\x1b[0m")
    team.post_status(head, "failure")
    team.post_status(head, "success")
    checks = {check.name: check for check in forge.checks(head)}
    assert {name: check.state for name, check in checks.items()} == {
        team.ci_name: "failed",
        "external": "passed",
    }
    assert "test_a failed" in forge.log_end(checks[team.ci_name], 1_000).splitlines()
    assert checks[team.ci_name].url.startswith(team.origin)
    assert forge.log_end(checks["external"], 1_000) == ""

    lines = [("a.txt", 2, "Not two"), ("README.md", -1, "Keep this")]
    rejection = team.review(pull.number, "changes_requested", "No", lines)
    (review,) = forge.reviews(pull.number)
    assert (review.author, review.verdict, review.commit) == ("maintainer", "changes_requested", head)
    new, old = review.comments
    assert (new.path, new.line, new.body, new.is_on_old_side) == ("a.txt", 2, "Not two", False)
    assert (old.path, old.line, old.reply_to, old.is_on_old_side) == ("README.md", 1, None, True)
    assert "+two" in new.hunk
    assert "-A project." in old.hunk
    forge.request_reviews(pull.number, ["bot", "unknown", "maintainer"])
    assert team.requested_reviewers(pull.number) == ["maintainer"]
    with pytest.raises(MergeRefused):
        forge.merge(pull.number, head, "squash", "Fix")
    team.dismiss(pull.number, rejection)
    team.review(pull.number, "approved")
    assert [review.verdict for review in forge.reviews(pull.number)] == ["dismissed", "approved"]

    with pytest.raises(MergeRefused):
        forge.merge(pull.number, team.fetch()["main"], "squash", "Fix")
    until(lambda: _succeeds(lambda: forge.merge(pull.number, head, "squash", "Fix it\n\nTask: fix")))
    merged = forge.pull_request(pull.number)
    assert forge.queue_entry(pull.number) is None
    assert (merged.state, merged.merged_by, merged.merge_commit) == ("merged", "bot", team.fetch()["main"])
    assert team.git("log", "-1", "--format=%B", "origin/main").startswith(
        f"Fix (#{pull.number})\n\nTask: fix"
    )
    forge.close_pull_request(pull.number)
    team.git("push", "--quiet", team.git_url(), f":{BRANCH}")
    found = forge.find_pull_request(BRANCH, "main")
    assert found
    assert (found.number, found.state, found.branch) == (pull.number, "merged", BRANCH)


def _succeeds(merge: Callable[[], bool]) -> bool:
    try:
        return merge()
    except MergeRefused:
        return False
