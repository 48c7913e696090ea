"""The decisions about a pull request, which need neither a forge nor a repository."""

from __future__ import annotations

from unittest import mock

import pytest
from markdown_it import MarkdownIt
from msgspec.structs import replace

from tessera.landing.pull_requests import texts
from tessera.landing.pull_requests.activity import Activity, unhandled_feedback
from tessera.landing.pull_requests.ci import FAILED, Jobs
from tessera.landing.pull_requests.reconcile import CI_WAIT_US, Do, Progress, Situation, next_action
from tessera.repository import config
from tessera.repository.forges.model import Check, Comment, PullRequest, Review, Rules

PULL = PullRequest(7, "URL", "open", "bot", "Title", "", "branch", "c0ffee", "main", "")
TEST = Rules(required_checks=("test",))
NO_RULES = Rules()
FORGE = mock.Mock(
    is_trusted={"maintainer", "ada", "helper[bot]"}.__contains__, is_own_account={"solo"}.__contains__
)


def decide(jobs, rules=NO_RULES, *, merge=True, ignored=(), **facts):
    """Return the action for an open pull request as one line. `jobs` has the state of each job."""
    checks = [Check(name, state, "Spending limit") for name, state in jobs.items()]
    facts = {"strategy": "squash", "head_age_us": CI_WAIT_US, **facts}
    progress = Progress(
        settings=config.PullRequests(merge=merge), rules=rules, jobs=Jobs(checks, rules, ignored), **facts
    )
    action = next_action(Situation(task="running", target="main", pull_request=PULL, progress=progress))
    awaited = action.awaited if action.do is Do.WAIT else ""
    parts = [action.do.name, awaited, action.text, *(problem.text for problem in action.problems)]
    return " | ".join(filter(None, parts))


@pytest.mark.parametrize(
    ("jobs", "rules", "expected"),
    [
        ({"test": "passed", "docs": "skipped"}, NO_RULES, "MERGE"),
        ({"test": "passed", "e2e": "pending"}, TEST, "WAIT | CI | the job `e2e` has not finished"),
        ({"test": "skipped"}, NO_RULES, "ASK | every CI job was skipped"),
        ({}, NO_RULES, "WAIT | CI to start"),
        ({}, TEST, "WAIT | CI to start | no result from the required job `test`"),
        ({"test": "failed", "lint": "cancelled"}, NO_RULES, "SEND_BACK | the job `test` failed"),
        ({"test": "failed", "lint": "pending"}, TEST, "WAIT | CI | the job `lint` has not finished"),
        ({"test": "cancelled"}, TEST, "ASK | the job `test` got cancelled"),
        ({"test": "not started"}, NO_RULES, "ASK | the job `test` never started (Spending limit)"),
        (
            {"test": "passed", "codecov/patch": "failed"},
            TEST,
            "ASK | the optional job `codecov/patch` failed",
        ),
        ({"test": "passed", "deploy": "held"}, TEST, "MERGE"),
        (
            {"test": "passed", "deploy": "held"},
            NO_RULES,
            "ASK | the job `deploy` cannot run without an approval",
        ),
    ],
)
def test_each_kind_of_job_has_its_own_response(jobs, rules, expected):
    assert decide(jobs, rules) == expected


def test_only_jobs_that_no_rule_requires_can_be_ignored_or_accepted():
    red = {"test": "passed", "codecov/patch": "failed"}
    assert decide(red, ignored=["codecov/*"]) == decide(red, TEST, ignored=["codecov/*"]) == "MERGE"
    assert decide(red, TEST, accepted={"the optional job `codecov/patch` failed"}) == "MERGE"
    assert decide(red, TEST, merge=False) == "WAIT | review | the optional job `codecov/patch` failed"
    assert decide(red, TEST, wants_retry=True).startswith("SEND_BACK")
    failed = {"test": "failed"}
    tried = {"sent": {FAILED}, "accepted": {"the job `test` failed"}}
    assert decide(failed, TEST, ignored=["*"]).startswith("SEND_BACK")
    assert decide(failed, TEST, sent={FAILED}) == "ASK | the job `test` failed"
    assert decide(failed, TEST, **tried) == "WAIT | CI | the job `test` failed"
    assert decide(failed, **tried) == "MERGE"
    # In earlier releases, "accept" meant that the pull request stays as it is.
    assert decide(failed, sent={FAILED}, accepted={FAILED}).startswith("ASK")


def test_the_status_names_the_rule_that_is_not_met():
    missing = "no result from the required job `test`"
    assert decide({"lint": "passed"}, TEST, merge=False, approvals=1) == f"WAIT | CI to start | {missing}"
    assert decide({"lint": "passed"}, TEST, head_age_us=0) == f"WAIT | CI | {missing}"
    green = {"test": "passed"}
    assert decide(green, Rules(approvals=2), merge=False, approvals=1).endswith("1 of 2 required approvals")
    assert decide(green, Rules(methods=("merge",))).startswith("BLOCK | main does not allow the merge method")
    assert decide(green, Rules(methods=("merge",), has_merge_queue=True)) == "MERGE"
    assert decide(green, is_queued=True) == "WAIT | the merge queue"
    assert decide(green, wants_changes=True) == "WAIT | review | changes were requested"


@pytest.mark.parametrize(
    ("task", "state", "facts", "expected"),
    [
        ("running", "merged", {"replaced_by": "b", "is_issue_withdrawn": True}, Do.RECORD_MERGE),
        ("running", "closed", {}, Do.END),
        ("running", "closed", {"was_closed_for_cancellation": True}, Do.REOPEN),
        ("running", "closed", {"was_closed_for_cancellation": True, "replaced_by": "b"}, Do.CLOSE),
        ("running", "open", {"is_issue_withdrawn": True}, Do.WAIT),
        ("refused", "open", {}, Do.RESUME),
        ("refused", "open", {"replaced_by": "b"}, Do.CLOSE),
        ("refused", "closed", {}, Do.NOTHING),
        ("cancelled", "open", {}, Do.CLOSE),
        ("cancelled", "open", {"was_closed_for_cancellation": True}, Do.RESUME),
        ("failed", "open", {}, Do.NOTHING),
        ("failed", "merged", {}, Do.RESUME),
    ],
)
def test_a_task_follows_the_state_of_its_pull_request(task, state, facts, expected):
    seen = Situation(task=task, target="main", pull_request=replace(PULL, state=state), **facts)
    assert next_action(seen).do is expected


def test_comments_for_other_bots_and_people_are_not_heard():
    for_others = [
        *("@mergifyio queue", "@coderabbitai review", "cc @ada", "@ada can you take a look?", "bors r+"),
        *("@dependabot ignore this major version of every dependency in this group", "/cc @ada @grace"),
        *("/retest", "/lgtm\r\n/approve", "/azp run linux-ci", "@org/team FYI"),
    ]
    for_tessera = [
        *("/tessera rename it", "@solo add a test", "@ada is right, rename it", "/api should return 404"),
        *("@ada found that this breaks on empty files, so handle those too", "Ask @ada, then rename it"),
        "/retest\nAnd rename the function.",
    ]
    comments = (Comment(1, "maintainer", text, "") for text in (*for_others, *for_tessera))
    assert [each.body for each in comments if texts.is_heard(FORGE, each, ())] == for_tessera


def test_a_reply_comes_with_its_thread_only_if_that_is_trusted():
    def thread(first, author):
        finding = Comment(
            first, author, f"Finding of {author}", "1", "a.py", 3, hunk="@@\n-old", is_on_old_side=True
        )
        reply = replace(finding, id=first + 1, author="maintainer", body="Please fix this", reply_to=first)
        return Review(first, author, "commented", "", "", "1", (finding, reply))

    activity = Activity(PULL, [], [], [thread(1, "outsider"), thread(3, "helper[bot]")], NO_RULES, None)
    found = unhandled_feedback(FORGE, activity, set(), ())
    withheld, complete = found.requests.values()
    assert ("outsider" in withheld, [each.id for each in found.withheld]) == (False, [2])
    assert all(
        text in complete for text in ("Finding of helper", "a.py:3 (a line of the old version)", "-old")
    )
    # Earlier releases recorded comments by their ids alone.
    assert not unhandled_feedback(FORGE, activity, {"l2", "l4"}, ()).requests


@pytest.mark.parametrize(
    "summary",
    [
        '<img src="https://h/x">\n```py\ncode',
        "![x](https://h/x)\n~~~~\n```",
        "- a\n  ```\n  b",
        "<details>\n<pre>",
    ],
)
def test_an_agents_summary_cannot_change_the_page(summary):
    page = MarkdownIt().render(texts.description(summary, "#1", ["Footer"]))
    assert page.rstrip().endswith("<p>Footer</p>\n<!-- tessera:end -->")
    assert [tag for tag in ("<img", "<details") if tag in page] == []
