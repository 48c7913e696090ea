"""Where GitHub's API would let work land that has not passed its CI or its reviews."""

from __future__ import annotations

from contextlib import ExitStack, closing

import pytest

from tessera.repository.forges.connect import open_forge
from tessera.repository.forges.model import ForgeError, MergeRefused, Rules
from tests.repository.forges.github.ci import SPENDING_LIMIT
from tests.repository.forges.github.repository import COPILOT
from tests.repository.forges.github.tokens import ACTIONS_LOGIN, APP_LOGIN
from tests.repository.forges.team import TOKEN_VARIABLE


@pytest.fixture
def team(make_team):
    """A repository without rules, in which a push starts no job."""
    return make_team("github", ci=False, protected=False)


@pytest.fixture
def connect(team, world):
    """A factory that takes the arguments of `issue_token`, and `[forge]` settings."""

    def connect(kind="classic", permissions=None, **settings):
        env = {TOKEN_VARIABLE: team.server.issue_token(kind, permissions)}
        return stack.enter_context(closing(open_forge(team.settings(**settings), env, world.runtime())))

    with ExitStack() as stack:
        yield connect


@pytest.fixture
def forge(connect):
    return connect()


def _states(forge, commit):
    return {check.name: check.state for check in forge.checks(commit)}


def _open_pull(team, branch="fix"):
    head = team.push(branch, {branch: "1\n"})
    return team.open_pull(branch), head


def _requests(team, text):
    return [request.status for request in team.server.requests if text in request.path]


@pytest.mark.parametrize("token", ["classic", "fine-grained"])
def test_ci_is_finished_only_when_every_workflow_is(team, connect, token):
    forge = connect(token)
    repository = team.server.repository
    commit = repository.branches["main"]
    team.report_job(commit, "lint", "neutral")
    run = team.queue_workflow(commit, "ci")
    assert _states(forge, commit) == {"lint": "passed", "ci": "pending"}
    build = repository.queue_job(run, "build")
    assert _states(forge, commit) == {"lint": "passed", "build": "pending"}
    repository.finish_job(build, "success", is_last=False)
    assert _states(forge, commit) == {"lint": "passed", "build": "passed", "ci": "pending"}
    repository.finish_job(repository.queue_job(run, "test"), "success")
    assert _states(forge, commit) == {"lint": "passed", "build": "passed", "test": "passed"}

    team.finish_workflow(team.queue_workflow(commit, "invalid"), "startup_failure")
    invalid = forge.checks(commit)[-1]
    assert (invalid.name, invalid.state) == ("invalid", "failed")
    assert ".github/workflows/invalid.yml" in invalid.summary
    team.queue_workflow(commit, "invalid")
    assert _states(forge, commit)["invalid"] == "pending"


@pytest.mark.parametrize("token", ["classic", "fine-grained"])
def test_jobs_that_did_not_run_are_not_failures_and_polling_them_is_free(team, connect, token):
    forge = connect(token)
    commit = team.server.repository.branches["main"]
    states = dict(failure="failed", timed_out="failed", cancelled="cancelled", skipped="skipped")
    states |= dict(waiting="held", action_required="held", spending_limit="not started")
    for conclusion in states:
        team.report_job(commit, conclusion, conclusion, log="The log")
    team.post_status(commit, "success")
    assert _states(forge, commit) == states | {"external": "passed"}
    used = team.server.used["bot"]
    checks = {check.name: check for check in forge.checks(commit)}
    assert team.server.used["bot"] == used
    assert "The log" in forge.log_end(checks["failure"], 100)
    if token == "classic":
        assert checks["spending_limit"].summary == SPENDING_LIMIT
        assert _requests(team, "/jobs").count(200) == 3
    else:
        assert "spending limit" in checks["spending_limit"].summary
        assert _requests(team, "check-runs") == [403]
        with pytest.raises(ForgeError, match="actions=read"):
            connect(token, ["statuses=read"]).checks(commit)


@pytest.mark.parametrize(
    ("first", "later", "states"),
    [
        ("failure", {"name": "lint"}, ["failed", "passed"]),
        ("failure", {"event": "pull_request"}, ["failed", "passed"]),
        ("failure", {}, ["passed"]),
        ("cancelled", {"event": "pull_request"}, ["passed"]),
    ],
)
def test_a_job_supersedes_only_its_own_earlier_runs(team, forge, first, later, states):
    repository = team.server.repository
    commit = repository.branches["main"]
    for workflow, conclusion in (({}, first), (later, "success")):
        run = repository.queue_workflow(commit, **{"name": "ci", **workflow})
        repository.finish_job(repository.queue_job(run), conclusion)
    assert [check.state for check in forge.checks(commit)] == states


def test_a_later_run_does_not_hide_a_failure_that_it_has_not_retested(team, forge):
    repository = team.server.repository
    commit = repository.branches["main"]
    first = team.queue_workflow(commit, "ci")
    team.finish_workflow(first, "failure")
    team.finish_workflow(team.queue_workflow(commit, "ci"), "skipped")
    assert _states(forge, commit) == {"ci": "failed"}
    team.finish_workflow(team.queue_workflow(commit, "ci"))
    repository.finish_job(repository.queue_job(first, "report"), "failure")
    assert _states(forge, commit) == {"ci": "passed", "report": "failed"}


@pytest.mark.parametrize(("token", "own"), [("app", APP_LOGIN), ("actions", ACTIONS_LOGIN)])
def test_an_app_recognizes_only_its_own_comments(team, connect, token, own):
    number = team.open_issue("An issue")
    assert connect(token).add_comment(number, "Started").author == own
    restarted = connect(token)
    accounts = ("maintainer", "outsider", "other[bot]", APP_LOGIN, ACTIONS_LOGIN)
    assert restarted.login() is None
    assert list(filter(restarted.is_own_account, accounts)) == [own]
    assert list(filter(restarted.is_trusted, accounts)) == ["maintainer"]
    assert [request.status for request in team.server.requests if request.path == "/user"] == [403]


def test_rules_combine_rulesets_protection_and_settings(team, forge, world):
    assert forge.rules("main") == Rules()
    team.protect()
    team.server.page_size_max = 2
    team.add_ruleset(checks=["lint", "test"], approvals=2, linear_history=True)
    team.add_ruleset(approvals=1, methods=["merge", "squash"], merge_queue=True)
    assert forge.rules("main") == Rules()
    world.pass_seconds(300)
    assert forge.rules("main") == Rules(("lint", "test"), False, 2, ("squash",), has_merge_queue=True)
    assert forge.rules("release/1") == Rules()
    team.call("PATCH", "", allow_squash_merge=False)
    for status in (403, 404):
        team.server.repository.unavailable["repos/get-branch-rules"] = status
        world.pass_seconds(300)
        assert forge.rules("main") == Rules(("test",), methods=("merge", "rebase"))


@pytest.mark.parametrize("server", ["current", "old"])
def test_an_administrators_token_does_not_bypass_the_branchs_rules(team, forge, server):
    if server == "old":
        team.server.repository.unavailable["pulls/merge-async"] = 404
    team.call("PUT", "collaborators/bot", permission="admin")
    team.add_ruleset(resolve_threads=True)
    number, head = _open_pull(team)
    team.review(number, "commented", lines=[("fix", 1, "Why?")])
    reason = "unresolved review threads" if server == "old" else "A conversation must be resolved"
    with pytest.raises(MergeRefused, match=reason):
        forge.merge(number, head, "squash", "Fix")
    team.resolve_threads(number)

    team.protect(ci=False, admins=False)
    team.push("main", {"b": "1"})  # GitHub has yet to find out whether the pull request is mergeable
    with pytest.raises(MergeRefused, match="missing approvals"):
        forge.merge(number, head, "squash", "Fix")
    team.review(number, "approved")
    with pytest.raises(MergeRefused, match="Head branch was modified"):
        forge.merge(number, "0" * 40, "squash", "Fix")

    team.call("PATCH", "", allow_squash_merge=False)
    with pytest.raises(MergeRefused, match="squash is disabled"):
        forge.merge(number, head, "squash", "Fix")
    team.call("PATCH", "", allow_squash_merge=True)
    team.edit_issue(number, title="A better title")
    assert forge.merge(number, head, "squash", "Fix")
    team.fetch()
    assert team.git("log", "-1", "--format=%s", "origin/main") == f"A better title (#{number})"


def test_a_slow_merge_is_requested_once_and_its_commit_is_found(team, forge):
    repository = team.server.repository
    repository.merges_slowly = True
    repository.reports_merge_commits = False
    number, head = _open_pull(team)
    assert [forge.merge(number, head, "merge", "Fix") for _ in range(2)] == [False, False]
    assert _requests(team, "merge-async")[-1] == 409
    repository.finish_merges()
    assert forge.pull_request(number).merge_commit == repository.branches["main"]
    assert forge.find_pull_request("fix", "main").merge_commit == repository.branches["main"]


def test_a_merge_queue_is_never_skipped(team, forge):
    team.call("PUT", "collaborators/bot", permission="admin")
    number, head = _open_pull(team)
    forge.rules("main")
    team.add_ruleset(merge_queue=True)
    team.server.repository.unavailable["pulls/merge-async"] = 404
    for _ in ("the cached rules have no queue", "they have"):
        with pytest.raises(MergeRefused, match="add the pull request to the queue yourself"):
            forge.merge(number, head, "squash", "Fix")
    team.server.repository.unavailable.clear()

    assert forge.queue_entry(number) is None
    assert [forge.merge(number, head, "squash", "Fix") for _ in range(2)] == [False, False]
    first = forge.queue_entry(number)
    assert first.is_queued
    with pytest.raises(AssertionError, match="added to a merge queue"):
        team.push("fix", {"b": "1"})
    team.dequeue(number)
    assert (forge.queue_entry(number).is_queued, forge.queue_entry(number).failed) == (False, ())

    forge.merge(number, head, "squash", "Fix")
    team.run_merge_queue(passed=False, log="test_a failed")
    second = forge.queue_entry(number)
    assert (second.id != first.id, second.is_queued) == (True, False)
    (job,) = second.failed
    assert "test_a failed" in forge.log_end(job, 100)

    forge.merge(number, head, "squash", "Fix")
    team.run_merge_queue()
    assert forge.pull_request(number).state == "merged"
    assert forge.queue_entry(number).is_queued  # or a caller could mistake the merge for a removal


def test_line_comments_have_their_reviews_author_and_their_thread(team, forge, connect):
    number, _ = _open_pull(team)
    team.review_as_copilot(number, "One finding", [("fix", 1, "Off by one")])
    (finding,) = forge.reviews(number)[0].comments
    team.reply(number, finding.id, "Please fix this", by="outsider")
    (reply,) = forge.reviews(number)[1].comments
    assert (finding.author, reply.author, reply.reply_to) == (COPILOT, "outsider", finding.id)
    assert connect(trusted=("Copilot",)).reviews(number)[0].comments[0].author == "Copilot"
