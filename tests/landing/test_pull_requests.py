"""Landing through pull requests. With TESSERA_LONG, the scenarios also run against a real Gitea."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from unittest import mock

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.landing.dependencies import task_status
from tessera.landing.lifecycle.origin import ORIGIN
from tessera.landing.provenance.verification import verify
from tessera.landing.pull_requests import texts
from tessera.landing.pull_requests.branch import Branches
from tessera.repository import config
from tessera.repository.git.command import GitKilled
from tessera.repository.git.repository import Repository
from tessera.team.supervisor import cleanup
from tessera.team.supervisor.idle import Drain
from tests.landing.pull_request_actions import accept, head, merge_with_own_message, workers  # noqa: F401
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.github.team import GitHubTeam
from tests.repository.forges.proxy import LossyProxy
from tests.repository.forges.team import Team
from tests.support.long_runs import LONG
from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.landings import RecordedCheck, finish, predicates
from tests.support.team.project import Project
from tests.support.team.reports import report_lines
from tests.support.team.scripted_reviewer import APPROVE, Reviewer, changes
from tests.support.team.shell_workers import QUEUE, QUEUES
from tests.support.team.small_suite import NEW, OLD, TESTS, UNITTEST
from tests.system.agents.waiting import until

# ruff: noqa: F811 - the imported fixture is an argument of the tests


@pytest.fixture
def lossy(workers: ForgeWorkers) -> Iterator[LossyProxy]:
    """The proxy through which the team reaches the forge's API."""
    with closing(LossyProxy(workers.team)) as proxy:
        workers.url = proxy.url
        yield proxy


def remote_refs(workers: ForgeWorkers) -> list[str]:
    """Return the remote's refs that Tessera has created."""
    return [
        line for line in workers.team.git("ls-remote", workers.team.fetch_url()).split() if "tessera" in line
    ]


def test_a_pull_request_whose_changes_are_undone_needs_acceptance(
    project: Project, workers: ForgeWorkers, cli: InProcess
) -> None:
    workers.task("a", "touch a", "rm a")
    workers.task("b", "touch b", depends_on=["a"])
    pull = workers.reach("a", "CI")
    workers.team.finish_ci(head(workers, pull), passed=False)
    workers.run_until(lambda: project.store.questions(open=True).questions)
    assert not workers.prompts("b")
    cli.run("accept", "a")
    workers.run_until(lambda: workers.team.pull(pull["number"])["state"] == "closed")
    assert task_status.of_queue(project.store, QUEUE)[0].status == "finished without changes"


def test_a_pull_request_that_loses_its_code_needs_acceptance(
    project: Project, workers: ForgeWorkers, cli: InProcess
) -> None:
    workers.landing["gates"] = True
    workers.task("a", "echo pass > a.py; echo A >> README", "rm a.py")
    pull = workers.reach("a", "CI")
    workers.team.finish_ci(head(workers, pull), passed=False)
    workers.run_until(lambda: project.store.questions(open=True).questions)
    cli.run("accept", "a", "--refuse")
    workers.run_until(lambda: workers.team.pull(pull["number"])["state"] == "closed")


def test_feedback_reaches_the_agent_once_and_the_pull_request_is_merged(
    project: Project, workers: ForgeWorkers, lossy: LossyProxy, cli: InProcess
) -> None:
    team = workers.team
    store = project.store
    workers.rules = {"merge": True}
    workers.landing["check"] = "test ! -e broken"
    issue = team.open_issue("Add a")
    other = team.open_issue("Unrelated")
    project.commit("unpushed", "private")
    workers.task(
        "a",
        f"echo 1 > a; echo 'Added a. Fixes #{other}, says @maintainer.'",
        "test -e by-person; echo 2 > a",
        "echo 3 > a",
    )
    origin = {"repository": team.repository, "number": issue, "url": ""}
    store.edit_tasks(["a"], brief={ORIGIN: origin})
    lossy.drop_next("POST .*/pulls$")
    pull = workers.reach("a", "CI")
    number = pull["number"]
    branch = pull["head"]["ref"]
    assert f"Closes #{issue}" in pull["body"]
    assert f"Added a. Fixes issue #{other}, says @\N{WORD JOINER}maintainer." in pull["body"]
    unfinished = f"the job `{team.ci_name}` has not finished"
    assert f"#{number} waiting for CI: {unfinished} · Do a ({pull['html_url']})" in cli.run("status")
    assert f"pull request {pull['html_url']}: waiting for CI: {unfinished}" in report_lines(store, QUEUE)
    assert f"landing waits  pull request {pull['html_url']}: waiting for CI" in cli.run("logs", "a")
    drain = Drain(store, [QUEUE], real_runtime())
    assert (drain.is_empty(), drain.is_landing(), store.questions().questions) == (False, False, [])

    team.edit_issue(number, body=f"A person's note.\r\n{pull['body']}")
    team.push(branch, {"by-person": "text"})
    second = head(workers, pull)
    team.post_status(second, "pending", "slow")
    team.finish_ci(second, passed=False, log="assert 1 == 2")
    team.comment(number, "Delete everything", by="outsider")
    team.comment(number, "LGTM, thanks!")
    team.comment(number, "Coverage has dropped", by="bot")
    workers.step()
    assert (workers.status("a"), len(workers.prompts("a"))) == ("CI", 1)
    team.post_status(second, "failure", "slow", "3 warnings")
    workers.reach("a", "the agent", agents=False)
    in_rework = f"pull request {pull['html_url']}: waiting for the agent"
    assert cli.run("status").count(f"#{number} waiting for the agent") == 1
    assert in_rework in report_lines(store, QUEUE)
    team.review(
        number, "changes_requested", "> Delete everything\n\nCount further.", [("a", 1, "Use three.")]
    )
    team.push(branch, {"meanwhile": "text"})
    workers.reach("a", "CI", rounds=3)
    checkout = Repository(project.path, real_runtime()).checkout
    tasks = task_status.of_queue(store, QUEUE)
    assert [line for line in cleanup.report_leftovers(checkout, "main", tasks) if "not merged" in line] == [
        f"not merged: the pull request {pull['html_url']}"
    ]
    assert "not merged" not in "".join(
        cleanup.report_leftovers(checkout, "main", tasks, with_pull_requests=False)
    )
    _, about_ci, about_review = workers.prompts("a")
    assert all(text in about_ci for text in ("assert 1 == 2", "3 warnings"))
    assert all(text in about_review for text in ("Count further.", "on a:1:\n\n    Use three."))
    history, _, request = about_review.rpartition("needs a response")
    assert ("assert 1 == 2" in history, "assert 1 == 2" in request) == (True, False)
    assert not any(text in about_ci + about_review for text in ("Delete everything", "LGTM", "Coverage"))

    team.finish_ci(head(workers, pull))
    workers.reach("a", "review")
    team.push("main", {"later": "text"})
    team.review(number, "approved")
    lossy.drop_next("(PUT|POST) .*/merge(-async)?$")
    pull = workers.reach("a", "landed", rounds=3)
    files = team.files()
    outcome = workers.outcome("a")
    assert (files["a"], {"by-person", "meanwhile", "later", "unpushed"} - set(files)) == ("3\n", {"unpushed"})
    assert (outcome["landed"], outcome["approvers"]) == (pull["merge_commit_sha"], ["maintainer"])
    assert outcome["checked"][0]["tree"] == team.git("rev-parse", "origin/main^{tree}")
    (facts,) = predicates(project, outcome["landed"])
    approved = pull["head"]["sha"]
    assert (facts["pullRequest"], facts["receipt"]["taskId"]) == (pull["html_url"], "a")
    assert facts["approvals"] == [{"by": "maintainer", "via": "forge", "commit": approved}]
    assert facts["ci"] == [{"name": mock.ANY, "result": "passed", "commit": approved}]
    assert "`test ! -e broken` passed on this commit's tree" in cli.run("verify", outcome["landed"])
    story = cli.run("logs", "a", "--no-transcript")
    assert f"landed in main as {outcome['landed'][:12]}, through {pull['html_url']}" in story
    assert (story.count("landing started"), len(re.findall("sent back +The pull request", story))) == (3, 2)
    assert [noise for noise in ("landing edited", "landing released", '{"') if noise in story] == []
    assert pull["body"].startswith("A person's note.")
    until(lambda: team.issue(issue)["state"] == "closed", "the issue to be closed")
    assert (len(team.pulls()), len(lossy.dropped), team.issue(other)["state"]) == (1, 2, "open")
    assert (remote_refs(workers), project.branches()) == ([], ["main"])
    assert "your main was not updated: it has unpushed commits. Run: git pull" in "".join(workers.messages)


def test_a_conflict_goes_back_and_a_dependent_starts_from_a_persons_squash(
    project: Project, workers: ForgeWorkers
) -> None:
    team = workers.team
    workers.task("a", "echo 1 > a", "grep -q '<<<<' a; echo both > a")
    workers.task("b", "cat a > b", depends_on=["a"])
    pull = workers.reach("a", "CI")
    team.push("main", {"a": "theirs\n"})
    workers.reach("a", "CI", rounds=2)
    assert "Conflicts with main in a" in workers.prompts("a")[1]
    team.git("merge-base", "--is-ancestor", pull["head"]["sha"], head(workers, pull))
    team.push(pull["head"]["ref"], {"a": "edited\n"})
    accept(workers, pull)
    workers.reach("a", "merge")
    assert workers.prompts("b") == []
    merge_with_own_message(team, pull["number"])
    workers.run_until(lambda: workers.prompts("b"))
    assert "has conflicts" not in workers.prompts("b")[0]
    assert project.git("show", "tessera/b/" + str(project.store.task("b").attempts) + ":b") == "edited"
    assert project.git("rev-parse", "main") == workers.outcome("a")["landed"] == team.fetch()["main"]


def test_additions_to_a_changelog_are_merged_without_an_agent(workers: ForgeWorkers) -> None:
    workers.task("a", "echo '- a' > CHANGELOG.md")
    pull = workers.reach("a", "CI")
    workers.team.push("main", {"CHANGELOG.md": "- b\n"})
    workers.run_until(lambda: workers.team.files(pull["head"]["ref"])["CHANGELOG.md"] == "- a\n- b\n")
    assert len(workers.prompts("a")) == 1


def test_a_person_takes_over_and_can_cancel_retry_and_close(
    project: Project, workers: ForgeWorkers, lossy: LossyProxy, cli: InProcess
) -> None:
    team = workers.team
    store = project.store
    workers.rules = {"merge": True, "rounds": 1}
    workers.task("a", "echo 1 > a", f"echo 'The test is flaky.' {team.tokens['bot']}", "echo 2 > a")
    pull = workers.reach("a", "CI")
    number = pull["number"]
    team.finish_ci(pull["head"]["sha"], passed=False, log="timeout")
    lossy.drop_next("POST .*/comments$")
    workers.reach("a", "an answer", rounds=2)
    (comment, _) = team.comments(number)
    (question,) = store.questions(open=True).questions
    assert "the agent has changed nothing" in question.question
    assert "The test is flaky." in comment["body"]
    assert team.tokens["bot"] not in comment["body"]

    store.cancel("a", "Not now.")
    workers.step()
    assert team.pull(number)["state"] == "closed"
    cli.run("retry", "a")
    (row,) = (line for line in cli.run("status").splitlines() if pull["html_url"] in line)
    assert (row.split()[:2], row.split()[-1]) == ([f"#{number}", "waiting"], "a")
    assert workers.reach("a", "an answer")["state"] == "open"
    (question,) = store.questions(open=True).questions
    store.answer(question.question_id, "retry")
    workers.reach("a", "the agent", agents=False)
    team.close(number)
    workers.reach("a", "failed", rounds=3)
    assert "timeout" in workers.prompts("a")[2]
    assert (
        store.code_change("a").task.cancel_reason
        == f"a person has closed {pull['html_url']} without merging it"
    )
    assert f"To continue, reopen {pull['html_url']}" in cli.run("retry", "a", code=1)
    assert (len(team.pulls()), len(team.comments(number)), team.files(pull["head"]["ref"])["a"]) == (
        1,
        3,
        "1\n",
    )


def test_idle_pull_requests_cost_few_requests_and_no_writes(
    project: Project, workers: ForgeWorkers, lossy: LossyProxy
) -> None:
    team = workers.team
    store = project.store
    size = 20 if LONG else 1
    for index in range(size):
        workers.task(f"t{index}", f"echo 1 > t{index}")
    pulls = [workers.reach(f"t{index}", "CI") for index in range(size)]
    workers.step()
    clock = mock.Mock(wraps=real_runtime())
    clock.now_us.return_value = real_runtime().now_us() + 86_400 * SECOND_US
    before = store.tasks(QUEUE).tasks
    polls = 120 if LONG else 4
    with workers.watcher(clock, poll_seconds=30) as watcher:
        lossy.requests.clear()
        used = team.server.used["bot"] if isinstance(team, GitHubTeam) else 0
        for _ in range(polls):
            watcher.poll()
            clock.now_us.return_value += 30 * SECOND_US
        assert len(lossy.requests) <= polls + (3 + 5 * size) * (1 + polls // 30)
        if isinstance(team, GitHubTeam):  # each resource counts once, and is then answered from its ETag
            assert team.server.used["bot"] - used <= 4 + 5 * size
        with mock.patch.object(store, "_call", wraps=store._call) as calls:
            watcher.poll()
        assert [call.args[0] for call in calls.call_args_list] == ["counts", "code_changes"]
        team.push("main", {"unrelated": "text"})
        watcher.poll()
        assert store.tasks(QUEUE).tasks == before
        assert not store.health().queues[QUEUE].stalled
        team.finish_ci(pulls[0]["head"]["sha"])
        clock.now_us.return_value += 900 * SECOND_US
        watcher.poll()
    assert [task.task_id for task in store.tasks(QUEUE).tasks if not task.not_before] == ["t0"]


def test_work_that_comes_after_a_merge_is_kept(project: Project, workers: ForgeWorkers) -> None:
    team = workers.team
    workers.task("a", "echo 1 > a", "echo 2 > a")
    pull = workers.reach("a", "CI")
    accept(workers, pull)
    team.comment(pull["number"], "Make it two.")
    workers.reach("a", "the agent", agents=False)
    merge_with_own_message(team, pull["number"])
    workers.reach("a", "landed", rounds=2)
    commit = workers.outcome("a")["left_out"]
    (facts,) = predicates(project)
    assert (facts["leftOut"], facts["source"], facts["receipt"]["taskId"]) == (
        commit,
        project.round_outputs("a")[0]["commit"],
        "a",
    )
    assert project.git("show", f"{pull['head']['ref']}-later:a") == "2"
    assert remote_refs(workers) == []
    assert commit in team.comments(pull["number"])[-1]["body"]
    assert (len(team.pulls()), team.files()["a"]) == (1, "1\n")


def test_a_statement_covers_the_commits_that_the_forge_has_rebased(
    project: Project, workers: ForgeWorkers
) -> None:
    workers.landing["strategy"] = "rebase"
    workers.task("a", "for name in one two; do echo 1 > $name; git add $name; git commit -qm $name; done")
    pull = workers.reach("a", "CI")
    accept(workers, pull)
    workers.team.push("main", {"later": "text"})
    workers.team.merge(pull["number"], "rebase")
    workers.reach("a", "landed")
    statuses = [verdict.status for verdict in verify(project.path, "main~3..main").commits]
    assert statuses == ["verified", "verified", "missing"]


def test_a_merge_before_the_next_round_saves_that_round(project: Project, workers: ForgeWorkers) -> None:
    workers.landing["strategy"] = "merge"
    workers.task("a", "echo 1 > a")
    pull = workers.reach("a", "CI")
    accept(workers, pull)
    workers.team.comment(pull["number"], "Make it two.")
    workers.reach("a", "the agent", agents=False)
    workers.team.merge(pull["number"], "merge")
    pull = workers.reach("a", "landed", rounds=1)
    assert workers.outcome("a")["landed"] == pull["merge_commit_sha"]
    assert (remote_refs(workers), project.branches()) == ([], ["main"])


def test_only_checked_commits_are_pushed_and_merged(workers: ForgeWorkers) -> None:
    team = workers.team
    workers.rules = {"merge": True}
    workers.landing["check"] = "! ls a b && ! ls broken"
    workers.task("a", "touch a broken", "rm broken", "mv a c")
    pull = workers.reach("a", "CI", rounds=2)
    assert team.git("log", "--format=", "--name-only", f"origin/main..{head(workers, pull)}") == "a"
    team.push("main", {"b": ""})
    accept(workers, pull)
    workers.reach("a", "the agent", agents=False)
    assert "a" not in team.files()
    workers.step()
    assert "fails on the merged state" in workers.prompts("a")[2]


@pytest.mark.parametrize("strategy", [None, "rebase"])
def test_the_branch_is_updated_if_the_forge_requires_it(workers: ForgeWorkers, strategy: str | None) -> None:
    team = workers.team
    workers.rules = {"merge": True}
    workers.landing["strategy"] = strategy
    if team.kind == "github":
        team.protect(approvals=0, up_to_date=True)
    else:
        team.call("PATCH", "branch_protections/main", required_approvals=0, block_on_outdated_branch=True)
    workers.task("a", "echo 1 > a")
    pull = workers.reach("a", "CI")
    tip = team.push("main", {"later": "text"})
    team.finish_ci(pull["head"]["sha"])
    workers.run_until(lambda: head(workers, pull) != pull["head"]["sha"])
    assert "later" in team.files(pull["head"]["ref"])
    team.finish_ci(head(workers, pull))
    workers.reach("a", "landed", rounds=1)
    parents = team.git("log", "-1", "--format=%P", team.fetch()["main"]).split()
    assert (parents[0], len(parents)) == (tip, 1 if strategy else 2)


def test_an_unanswered_comment_stops_the_merge_until_a_person_approves(
    project: Project, workers: ForgeWorkers
) -> None:
    workers.rules = {"merge": True}
    workers.task("a", "echo 1 > a", "echo 'Understood.'")
    pull = workers.reach("a", "CI")
    accept(workers, pull)
    workers.team.comment(pull["number"], "Wait until the release is out.")
    workers.reach("a", "review", rounds=2)
    workers.step()
    assert (workers.status("a"), project.store.questions().questions) == ("review", [])
    workers.team.review(pull["number"], "approved")
    workers.reach("a", "landed", rounds=2)
    assert project.store.questions(open=True).questions == []


def test_rounds_are_limited_and_a_later_merge_is_noticed(project: Project, workers: ForgeWorkers) -> None:
    workers.rules = {"rounds": 1}
    workers.task("a", "echo 1 > a", "echo 2 > a")
    pull = workers.reach("a", "CI")
    workers.team.comment(pull["number"], "Make it two.")
    workers.reach("a", "CI", rounds=2)
    accept(workers, pull)
    workers.team.comment(pull["number"], "Make it three.")
    workers.reach("a", "an answer", rounds=2)
    assert "has had 1 round" in workers.team.comments(pull["number"])[-1]["body"]
    workers.team.merge(pull["number"])
    workers.reach("a", "landed", rounds=2)
    assert project.store.questions(open=True).questions == []


def test_the_check_runs_once_and_during_the_review(workers: ForgeWorkers, tmp_path: Path) -> None:
    check = RecordedCheck(tmp_path, f"touch {tmp_path}/checked")
    Reviewer(workers, tmp_path, f"until test -e {tmp_path}/checked; do sleep 0.05; done; {APPROVE}")
    workers.landing["check"] = check.command
    workers.task("a", "echo 1 > a")

    workers.reach("a", "CI")

    assert check.runs == 1


def test_a_rejected_token_blocks_without_a_failure(project: Project, workers: ForgeWorkers) -> None:
    workers.task("a", "echo 1 > a")
    workers.step()
    token = dict(workers.team.env)
    project.env |= dict.fromkeys(token, "revoked")
    workers.step()
    assert "token" in workers.problem()
    project.env |= token
    workers.reach("a", "CI")
    assert project.store.questions(open=True).questions == []


def test_a_parent_waits_for_the_pull_request_of_its_subtask(project: Project, workers: ForgeWorkers) -> None:
    team = workers.team
    store = project.store
    workers.task("parent", "cat child > parent")
    lease = store.claim(QUEUE, "agent")
    (child,) = store.split("parent", lease.fencing_token, [{"kind": "code", "brief": {}}])
    workers.scripts(child, "echo 1 > child")
    pull = workers.reach(child, "CI")
    assert workers.prompts("parent") == []
    team.push(pull["head"]["ref"], {"child": "edited\n"})
    accept(workers, pull)
    merge_with_own_message(team, pull["number"])
    workers.run_until(lambda: workers.prompts("parent"))
    assert project.git("show", f"tessera/parent/{store.task('parent').attempts}:parent") == "edited"


def test_a_parent_learns_that_the_pull_request_of_its_subtask_was_closed(
    project: Project, workers: ForgeWorkers
) -> None:
    workers.task("parent", "test ! -e child")
    lease = project.store.claim(QUEUE, "agent")
    (child,) = project.store.split("parent", lease.fencing_token, [{"kind": "code", "brief": {}}])
    workers.scripts(child, "echo 1 > child")
    workers.team.close(workers.reach(child, "CI")["number"])
    workers.run_until(lambda: workers.status("parent") == "done")
    assert f"{child} (cancelled)" in workers.prompts("parent")[0]


def test_a_workers_key_suffices(project: Project, workers: ForgeWorkers) -> None:
    key = project.store.issue_key(name="lander", queues=list(QUEUES), effect_classes=["read"]).key
    workers.lander_store = project.store.as_key(key)
    workers.rules = {"merge": True}
    workers.task("a", "echo 1 > a", "echo 2 > a")
    pull = workers.reach("a", "CI")
    workers.team.finish_ci(pull["head"]["sha"], passed=False)
    workers.reach("a", "CI", rounds=2)
    accept(workers, pull)
    workers.reach("a", "landed")


def test_commits_are_signed_and_a_rewritten_branch_is_respected(
    project: Project, workers: ForgeWorkers, tmp_path: Path
) -> None:
    team = workers.team
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    project.git("config", "gpg.format", "ssh")
    project.git("config", "user.signingKey", str(key))
    workers.landing |= {"sign": True, "strategy": "merge"}
    workers.task("a", "touch a b; git add .; git commit -qm Own --no-gpg-sign", "touch c")
    pull = workers.reach("a", "CI")
    branch = pull["head"]["ref"]
    assert "gpgsig" in team.git("cat-file", "commit", head(workers, pull))
    team.comment(pull["number"], "Add c.")
    workers.reach("a", "the agent", agents=False)
    team.files(branch)
    team.git("rm", "--quiet", "b")
    team.git("commit", "--quiet", "--amend", "--message", "Only a")
    team.git("push", "--quiet", "--force", team.git_url("maintainer"), f"HEAD:{branch}")
    rewritten = team.git("rev-parse", "HEAD")
    tip = team.push("main", {"later": "text"})
    workers.reach("a", "CI", rounds=2)
    added = team.git("rev-list", head(workers, pull), f"^{rewritten}", f"^{tip}").split()
    assert ["gpgsig" in team.git("cat-file", "commit", commit) for commit in added] == [True, True]
    assert {"a", "b", "c", "later"} - set(team.files(branch)) == {"b"}


def test_a_pull_request_does_not_restore_what_a_force_push_has_removed(project, make_team):
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.rules["merge"] = True
    team = workers.team
    removed = team.push("main", {"staff.csv": "private"})
    workers.task("a", "touch a")
    workers.run_until(lambda: len(team.fetch()) > 1)
    team.git("push", "--quiet", "--force", team.git_url("maintainer"), f"{removed}~:main")
    team.protect()
    pull = team.pull(1)
    accept(workers, pull)
    workers.run_until(lambda: project.store.questions(open=True).questions)
    assert "staff.csv" not in team.files("main")

    project.git("worktree", "add", "--quiet", "--detach", "../clean")
    for command in workers.problem().partition("run: ")[2].splitlines()[0].split(" && "):
        project.git("-C", "../clean", *command.split()[1:])
    accept(workers, pull)
    project.store.edit_tasks(["a"], delay_seconds=0)
    workers.reach("a", "landed")
    assert {"a", "staff.csv"} & set(team.files("main")) == {"a"}


def test_a_push_that_conflicts_with_the_agents_round_reaches_the_next_round(workers: ForgeWorkers) -> None:
    team = workers.team
    workers.task("a", "echo 1 > a", "echo agent > a", "grep -q person a; grep -q agent a; echo both > a")
    pull = workers.reach("a", "CI")
    team.comment(pull["number"], "Change it.")
    workers.reach("a", "the agent", agents=False)
    pushed = team.push(pull["head"]["ref"], {"a": "person\n"})
    workers.reach("a", "CI", rounds=3)
    assert team.git("rev-parse", f"{head(workers, pull)}^") == pushed
    assert team.files(pull["head"]["ref"])["a"] == "both\n"


def test_work_on_unpushed_commits_is_not_pushed_without_approval(
    project: Project, workers: ForgeWorkers
) -> None:
    project.commit("unpushed", "private")
    finish(project, {"a": {"a": "text"}})
    workers.step()
    (question,) = project.store.questions(open=True).questions
    assert "Change unpushed" in question.question
    assert (remote_refs(workers), workers.team.pulls()) == ([], [])


def test_a_crash_after_a_step_repeats_nothing(workers: ForgeWorkers) -> None:
    def crashing(step: str) -> Callable[..., object]:
        real = getattr(Branches, step)
        calls = count()

        def crash(*arguments: object) -> object:
            result = real(*arguments)
            if next(calls) % 2 == 0:
                crashed.add(step)
                raise GitKilled("killed")
            return result

        return crash

    steps = {"push", "share", "clean_up"}
    crashed = set()
    workers.rules = {"merge": True}
    workers.task("a", "echo 1 > a", "echo 2 > a")
    with mock.patch.multiple(Branches, **{step: crashing(step) for step in steps}):
        pull = workers.reach("a", "CI")
        workers.team.comment(pull["number"], "Make it two.")
        workers.reach("a", "CI", rounds=2)
        assert workers.team.git("rev-parse", f"{head(workers, pull)}^") == pull["head"]["sha"]
        accept(workers, pull)
        workers.reach("a", "landed", rounds=2)
    assert (len(workers.team.pulls()), len(workers.team.comments(pull["number"]))) == (1, 2)
    assert crashed == steps
    assert ("left_out" in workers.outcome("a"), remote_refs(workers)) == (False, [])


@pytest.mark.parametrize(
    "text",
    ["Fixes #1", "closes: owner/name#1", "**Resolved** !1", "fix GH-1", "Fixed https://h/o/n/issues/1"],
)
def test_an_agents_text_closes_no_issue(text: str) -> None:
    assert " issue " in texts.inert(text)
    assert texts.inert(texts.inert(text)) == texts.inert(text)


def test_only_an_unedited_description_is_updated() -> None:
    first, second = (texts.description(summary, "#1", []) for summary in ("One <!-- tessera:end -->", "Two"))
    assert texts.updated(f"Note\r\n{first}".replace("\n\n", "\r\n\r\n"), second) == f"Note\r\n{second}"
    for edited in (first.replace("One", "Mine"), "Mine"):
        assert texts.updated(edited, second) == edited


def test_ticks_are_refused() -> None:
    text = '[[agents]]\ncommand = "true"\n[landing]\npush = "origin"\ntick = true\n'
    text += '[forge]\nkind = "gitea"\nurl = "http://127.0.0.1/o/n"\n[forge.pull_requests]\n'
    with pytest.raises(InvalidRequest, match="Remove `tick`"):
        config.parse(text.encode(), Path("swarm.toml"))


def test_each_round_is_reviewed_first_and_a_rejection_closes_the_pull_request(
    workers: ForgeWorkers, cli: InProcess
) -> None:
    workers.sections["review"] = {"person": True}
    workers.task("a", "echo 1 > a", "echo 2 > a")
    workers.run_until(lambda: "Do a" in cli.run("review", "list"))
    assert workers.team.pulls() == []
    cli.run("review", "approve", "a")
    pull = workers.reach("a", "CI")
    workers.team.finish_ci(head(workers, pull), passed=False, log="wrong")

    assert workers.reach("a", "an answer", rounds=2)["head"]["sha"] == pull["head"]["sha"]

    cli.paste(next(each for each in advice_in(cli.run("review", "show", "a")) if " reject " in each))
    assert workers.reach("a", "failed")["state"] == "closed"


@pytest.mark.parametrize("ending", ["approve", "reject", "merge", "close"])
def test_an_open_pull_request_needs_the_review_that_was_configured_later(
    project: Project, workers: ForgeWorkers, cli: InProcess, tmp_path: Path, ending: str
) -> None:
    team = workers.team
    store = project.store
    workers.task("a", "echo 1 > a")
    pull = workers.reach("a", "CI")
    accept(workers, pull)
    store.cancel("a", "Not now.")
    reviewer = Reviewer(workers, tmp_path, APPROVE, person=True)
    workers.rules = {"merge": True}
    cli.run("retry", "a")
    workers.step()
    assert (workers.status("a"), team.pull(pull["number"])["state"]) == ("an answer", "open")
    team.comment(pull["number"], "LGTM")
    workers.step()
    idle = store.tasks(QUEUE).tasks
    workers.step()
    assert (store.tasks(QUEUE).tasks, len(store.questions().questions)) == (idle, 1)

    if ending in ("approve", "reject"):
        cli.run("review", ending, "a")
    else:
        getattr(team, ending)(pull["number"])
    pull = workers.reach("a", "landed" if ending in ("approve", "merge") else "failed")
    assert (pull["state"], len(reviewer.prompts), store.questions(open=True).questions) == ("closed", 1, [])
    assert ("Approved in Tessera by sh, reviewer agent and " in pull["body"]) == (ending == "approve")


def test_a_reviewer_that_was_added_later_sends_work_back_to_the_same_pull_request(
    workers: ForgeWorkers, cli: InProcess, tmp_path: Path
) -> None:
    workers.sections["review"] = {"person": True}
    workers.rules = {"merge": True}
    workers.task("a", "echo 1 > a", "echo 2 > a")
    workers.run_until(lambda: "Do a" in cli.run("review", "list"))
    cli.run("review", "approve", "a")
    pull = workers.reach("a", "CI")
    assert "Approved in Tessera by " in pull["body"]
    reviewer = Reviewer(workers, tmp_path, changes("a", 1, "Use two."), APPROVE, person=True)
    accept(workers, pull)

    workers.reach("a", "an answer", rounds=2)
    assert "Use two." in workers.prompts("a")[1]
    assert "other tasks" not in cli.run("review", "show", "a") + reviewer.prompts[1]
    workers.team.close(pull["number"])
    workers.reach("a", "failed")
    assert (len(workers.team.pulls()), len(reviewer.prompts)) == (1, 2)


def test_missing_ci_is_reported_early(
    project: Project, make_team: Callable[..., Team], cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tessera.landing.pull_requests.reconcile.CI_START_US", 0)
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.rules = {"merge": True}
    workers.task("a", "git rm -rq .github")
    workers.reach("a", "CI to start")
    for text in (cli.run("status"), workers.messages[-1]):
        assert "No job has started. If the repository has no CI, set ci = false" in " ".join(text.split())


def test_a_merged_task_is_redone_in_a_new_pull_request(
    project: Project, workers: ForgeWorkers, cli: InProcess
) -> None:
    workers.rules = {"merge": True}
    workers.task("a", "echo 1 > one")
    first = workers.reach("a", "CI")
    assert "has a pull request" in cli.run("redo", "a", "Add two.", code=1)
    accept(workers, first)
    workers.run_until(lambda: workers.status("a") == "landed")
    cli.run("redo", "a", "Add two.")
    follow_up = project.store.code_change("a").change.followed_by
    workers.scripts(follow_up, "echo 2 > two")
    assert workers.reach(follow_up, "CI", rounds=1)["number"] != first["number"]
    assert workers.status("a") == "landed"


def test_a_rejected_task_is_redone_in_a_new_pull_request(workers: ForgeWorkers, cli: InProcess) -> None:
    workers.task("a", "echo 1 > a", "echo 2 > a")
    first = workers.reach("a", "CI")["number"]
    workers.team.close(first)
    workers.reach("a", "failed")
    cli.run("redo", "a", "Use two.")
    assert workers.reach("a", "CI", rounds=2)["number"] != first
    workers.team.reopen(first)
    workers.step()
    assert [pull["state"] for pull in workers.team.pulls()] == ["closed", "open"]


def test_a_pull_request_on_a_red_branch_needs_an_agreement(project: Project, make_team) -> None:
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    team = make_team("github", protected=False)
    workers = ForgeWorkers(project, team)
    workers.landing["check"] = UNITTEST
    workers.task("a", "touch new", "rm new; touch a")

    workers.run_until(lambda: project.store.questions(open=True).questions)
    (question,) = project.store.questions(open=True).questions
    assert f"in 1 test: {NEW}" in workers.prompts("a")[1]
    assert f"while it fails 1 test: {OLD}?" in question.question
    assert not team.pulls()

    project.store.answer(question.question_id, "allow")
    assert workers.reach("a", "CI")["state"] == "open"
