"""People reopen, relabel, edit, ask and queue on the forge, and need no shell."""

from __future__ import annotations

import pytest

from tessera.landing.provenance.verification import verify
from tests.landing.pull_request_actions import accept, head, merge_with_own_message, workers  # noqa: F401
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.shell_workers import QUEUE, QUEUES

# ruff: noqa: F811


@pytest.fixture
def unprotected(project, make_team):
    """A team that merges, on a GitHub repository without rules."""
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.rules = {"merge": True}
    return workers


def test_a_reopened_pull_request_continues_and_a_merged_one_has_landed(project, workers):
    team = workers.team
    workers.task("a", "echo 1 > a", "echo 2 > a")
    workers.task("b", "cat a > b", depends_on=["a"])
    number = workers.reach("a", "CI")["number"]
    team.close(number)
    workers.reach("a", "failed")
    assert any("a person has closed" in message for message in workers.messages)
    team.reopen(number)
    team.comment(number, "Make it two.")
    pull = workers.reach("a", "CI", rounds=2)
    accept(workers, pull)
    team.close(number)
    workers.reach("a", "failed")
    team.reopen(number)
    merge_with_own_message(team, number)  # both between two polls
    workers.run_until(lambda: workers.prompts("b"))
    outcome = workers.outcome("a")
    assert (outcome["landed"], "left_out" in outcome) == (team.pull(number)["merge_commit_sha"], False)
    assert [verdict.status for verdict in verify(project.path, outcome["landed"]).commits] == ["verified"]
    assert len(workers.prompts("a")) == 2


def test_reopening_a_cancelled_round_keeps_its_feedback(project, workers):
    workers.task("a", "echo 1 > a", "echo 2 > a")
    number = workers.reach("a", "CI")["number"]
    workers.team.comment(number, "Make it two.")
    workers.reach("a", "the agent", agents=False)
    project.store.cancel("a", "Not needed.")
    assert workers.reach("a", "failed")["state"] == "closed"
    workers.team.reopen(number)
    assert workers.reach("a", "CI", rounds=2)["state"] == "open"
    assert "Make it two." in workers.prompts("a")[1]


def test_a_pull_request_that_is_reopened_and_closed_again_stays_closed(project, workers):
    workers.task("a", "echo 1 > a")
    number = workers.reach("a", "CI")["number"]
    project.store.cancel("a", "Not needed.")
    workers.reach("a", "failed")
    workers.team.reopen(number)
    workers.poll()
    workers.team.close(number)
    assert workers.reach("a", "failed", rounds=1)["state"] == "closed"
    assert project.store.code_change("a").change.ending == "rejected"


def test_merging_the_pull_request_of_a_failed_round_lands_it_without_an_agent(project, unprotected):
    workers = unprotected
    project.store.define_queue(QUEUE, max_attempts=1)
    workers.task("a", "echo 1 > a", "exit 1")
    number = workers.reach("a", "CI")["number"]
    workers.team.comment(number, "Make it two.")
    assert workers.reach("a", "failed", rounds=2)["state"] == "open"
    merge_with_own_message(workers.team, number)
    pull = workers.reach("a", "landed", rounds=2)
    outcome = workers.outcome("a")
    assert (outcome["landed"], "left_out" in outcome) == (pull["merge_commit_sha"], False)
    assert verify(project.path, outcome["landed"]).ok


def test_a_poller_without_an_admin_key_says_how_to_continue(project, workers):
    key = project.store.issue_key(name="lander", queues=list(QUEUES), effect_classes=["read"]).key
    workers.lander_store = project.store.as_key(key)
    workers.task("a", "echo 1 > a")
    number = workers.reach("a", "CI")["number"]
    workers.team.close(number)
    workers.reach("a", "failed")
    workers.team.reopen(number)
    workers.step()
    assert workers.messages[-1].endswith("only an admin key can retry its task: tessera retry a")


def test_nothing_is_merged_without_the_label_and_a_replaced_task_stays_closed(project, unprotected, cli):
    workers = unprotected
    team = unprotected.team
    issue, task_id = workers.issue("Add a", "echo 1 > a")
    first = workers.reach(task_id, "CI")
    team.rename_label("agents", "ai/agents")
    team.finish_ci(first["head"]["sha"])
    assert workers.reach(task_id, "its issue")["state"] == "open"
    team.rename_label("ai/agents", "agents")
    team.unlabel(issue, "agents")
    workers.run_until(lambda: team.pull(first["number"])["state"] == "closed")
    workers.scripts(f"{task_id}.2", "echo 2 > a")
    team.label(issue, "agents")
    workers.run_until(lambda: len(team.pulls()) == 2)

    assert f"newer task, {task_id}.2" in cli.run("retry", task_id, code=1)
    project.store.requeue_tasks([task_id])
    workers.reach(task_id, "failed")
    assert "replaced" in project.store.code_change(task_id).task.cancel_reason
    team.reopen(first["number"])
    workers.step()
    assert [pull["state"] for pull in team.pulls()] == ["closed", "open"]
    assert "replaced by" in workers.posts(first["number"])[-1]


def test_a_comment_that_is_edited_meanwhile_reaches_the_agent_before_the_merge(unprotected):
    workers = unprotected
    team = unprotected.team
    workers.task("a", "touch a", "touch first", "mv first second")
    pull = workers.reach("a", "CI")
    comment = team.comment(pull["number"], "add first")
    workers.reach("a", "the agent", agents=False)
    team.edit_comment(comment, "add second")
    workers.reach("a", "CI", rounds=3)
    assert "replaced an earlier comment:\n\n    add second" in workers.prompts("a")[2]


def test_a_comment_during_the_last_check_stops_the_merge(unprotected, monkeypatch):
    workers = unprotected
    team = unprotected.team
    workers.landing["check"] = "exit 0"
    workers.task("a", "touch a")
    pull = workers.reach("a", "CI")
    team.push("main", {"later": ""})
    team.finish_ci(pull["head"]["sha"])
    monkeypatch.setattr(
        "tessera.landing.pull_requests.branch.Branches.check",
        lambda *_: team.comment(pull["number"], "Stop") and None,
    )
    assert workers.reach("a", "the agent", agents=False)["state"] == "open"


def test_questions_get_plain_replies_and_fixes_are_described(project, workers):
    team = workers.team
    team.push("main", {"a": "old\nkept\n"})
    workers.rules = {"rounds": 1}
    scripts = ("echo kept > a", "echo 'A list keeps the order.'", "echo new >> a; echo 'Added a line.'")
    workers.task("a", *scripts, "echo 'NEED INPUT: Which word?'", "echo more >> a", title="feat(a): Edit a")
    pull = workers.reach("a", "CI")
    number = pull["number"]
    team.comment(number, "Why did you use a list?")
    team.comment(number, "@mergifyio queue")
    workers.reach("a", "CI", rounds=2)
    assert [post.partition("\n\n")[2] for post in workers.posts(number)] == ["A list keeps the order."]
    assert ("mergify" in workers.prompts("a")[1], project.store.questions().questions) == (False, [])

    team.review(number, "changes_requested", "Nearly.", [("a", -1, "Replace this.")])
    workers.reach("a", "CI", rounds=3)
    assert all(text in workers.prompts("a")[2] for text in ("a:1 (a line of the old version)", "    -old"))
    commit = head(workers, pull)
    assert workers.posts(number)[-1].endswith(f"Pushed {commit} to address review comments.\n\nAdded a line.")
    assert team.git("log", "-1", "--format=%s", commit) == "feat(a): address review comments"
    assert team.requested_reviewers(number) == ["maintainer"]

    team.comment(number, "One more word.")
    workers.reach("a", "an answer", rounds=3)
    assert "has had 1 round, the limit" in workers.posts(number)[-1]
    team.comment(number, "/tessera retry")
    workers.run_until(lambda: "Which word?" in workers.posts(number)[-1])
    team.comment(number, "The word is more.")
    workers.run_until(lambda: "Pushed" in workers.posts(number)[-1])
    workers.step()
    assert ("The word is more." in workers.prompts("a")[4], workers.status("a")) == (True, "CI")


def test_jobs_without_a_verdict_cost_no_round_and_are_accepted_on_the_forge(project, unprotected):
    workers = unprotected
    team = unprotected.team
    team.add_ruleset(checks=["test"], resolve_threads=True)
    workers.task("a", "touch a")
    pull = workers.reach("a", "CI")
    number = pull["number"]
    commit = pull["head"]["sha"]
    team.report_job(commit, "test", "spending_limit")
    workers.reach("a", "an answer")
    assert "`test` never started" in workers.posts(number)[-1]

    queued = team.queue_workflow(commit, "coverage")
    team.finish_ci(commit)
    workers.reach("a", "CI")
    assert "`coverage` has not finished" in workers.messages[-1]
    assert project.store.questions(open=True).questions == []
    team.finish_workflow(queued, "failure")
    workers.reach("a", "an answer")
    assert "the optional job `coverage` failed" in workers.posts(number)[-1]

    team.review(number, "commented", "", [("a", 1, "Nice")])
    team.comment(number, "/tessera accept", by="outsider")
    workers.reach("a", "an answer")
    team.comment(number, "/tessera accept")
    workers.run_until(lambda: "resolved" in workers.messages[-1])
    team.resolve_threads(number)
    team.review(number, "approved")
    workers.reach("a", "landed", rounds=1)


def test_the_merge_queue_merges_and_its_failures_reach_the_agent(unprotected):
    workers = unprotected
    team = unprotected.team
    team.add_ruleset(checks=["test"], merge_queue=True)
    workers.task("a", "echo 1 > a", "echo 2 > a")
    pull = workers.reach("a", "CI")
    team.finish_ci(head(workers, pull))
    workers.reach("a", "the merge queue")
    team.run_merge_queue(passed=False, log="fails with the others")
    workers.reach("a", "CI", rounds=2)
    assert "fails with the others" in workers.prompts("a")[1]
    team.finish_ci(head(workers, pull))
    for _ in range(2):
        workers.reach("a", "the merge queue")
        team.dequeue(pull["number"])
        workers.reach("a", "an answer")
        assert "removed from the merge queue" in workers.posts(pull["number"])[-1]
        team.comment(pull["number"], "/tessera accept")
    workers.reach("a", "the merge queue")
    team.run_merge_queue()
    assert workers.reach("a", "landed", rounds=2)["merge_commit_sha"] == workers.outcome("a")["landed"]


def test_a_merge_group_that_another_service_builds_is_read(unprotected):
    workers = unprotected
    team = unprotected.team
    team.add_ruleset(checks=["test"], merge_queue=True)
    workers.task("a", "echo 1 > a", "echo 2 > a")
    for rounds, ending in enumerate([("failure", "failed_checks"), ("pending", "checks_timed_out")], start=1):
        pull = workers.reach("a", "CI", rounds=rounds)
        team.finish_ci(head(workers, pull))
        workers.reach("a", "the merge queue")
        team.server.repository.end_external_build(*ending)
    workers.reach("a", "an answer")

    assert "built elsewhere" in workers.prompts("a")[1]
    assert "removed from the merge queue (checks timed out)" in workers.posts(pull["number"])[-1]


def test_a_dismissed_approval_does_not_revive_a_request_for_changes(unprotected):
    workers = unprotected
    team = unprotected.team
    workers.task("a", "echo 1 > a", "echo 2 > a")
    number = workers.reach("a", "CI")["number"]
    team.review(number, "changes_requested", "Make it two.")
    pull = workers.reach("a", "CI", rounds=2)
    team.dismiss(number, team.review(number, "approved", "Two is the right number."))
    team.finish_ci(head(workers, pull))

    workers.reach("a", "landed", rounds=2)


def test_a_changed_base_is_explained_on_the_pull_request_and_the_issue(unprotected):
    workers = unprotected
    team = unprotected.team
    issue, task_id = workers.issue("Add a", "touch a")
    number = workers.reach(task_id, "CI")["number"]
    team.push("other", {"other": ""})
    with team.server.lock:
        team.server.repository.items[number].base = "other"
    workers.run_until(lambda: workers.posts(number))
    for post in (*workers.posts(number), *workers.posts(issue)):
        assert "Change its base back to main" in post
