"""Nothing lands before an agent has read the comments. With TESSERA_LONG, this also uses a real Gitea."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from pathlib import Path
from unittest import mock

import msgspec
import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.landing.lifecycle import issue_messages
from tessera.landing.merging import stages
from tessera.landing.provenance.verification import verify
from tessera.repository.checks.checker import Checker
from tessera.repository.config import Agents
from tessera.repository.forges.connect import open_forge
from tessera.repository.forges.model import ForgeNotFound, ForgeUnavailable
from tessera.repository.forges.rest import RestForge
from tessera.team.agents.committing import results
from tessera.team.agents.prompts import mailbox
from tessera.team.supervisor import drain
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.team import TOKEN_VARIABLE
from tests.support.last_release import released_source
from tests.support.long_runs import LONG
from tests.support.team import in_process
from tests.support.team.forge_swarm import ForgeSwarm
from tests.support.team.landings import predicates
from tests.support.team.project import AGENT, Project
from tests.support.team.scripted_reviewer import APPROVE, Reviewer
from tests.support.team.shell_swarm import QUEUE, QUEUES
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly
MERGING = {"merge": True, "ci": False, "ignore_jobs": ("*",)}
both_ways = pytest.mark.parametrize("rules", [None, MERGING], ids=["direct", "pull request"])
# Takes the specs of an agent and a lander. Lands the first issue, and opens a pull request for the second.
RELEASED = """
import json, os, sys, msgspec.inspect, tessera
from tessera.core.runtime import real_runtime
from tessera.landing import poller
from tessera.team.supervisor import lander
from tessera.repository.forges.connect import open_forge
from tessera.repository.spec import WorkerSpec
from tessera.team.supervisor.workers import agent_worker
from tessera.worker.reports import Log

class Reporter(Log):
    def watch(self, handler, **_):
        return handler

def known(value, kind):  # leaves out the settings of later releases
    for each in (kind, *getattr(kind, "types", ())):
        if isinstance(value, dict) and hasattr(each, "fields"):
            return {f.name: known(value[f.name], f.type) for f in each.fields if f.name in value}
    return value

kind = msgspec.inspect.type_info(WorkerSpec)
agent, merging, waiting = (msgspec.convert(known(each, kind), WorkerSpec) for each in json.load(sys.stdin))
runtime = real_runtime()
store = tessera.open(os.environ["TESSERA_STORE"])
for queue in ("fixes", "fixes.landing"):
    store.define_queue(queue)
forge = open_forge(merging.forge, os.environ, runtime)
mirror = poller.Mirror(forge, store, merging, print, runtime)
while not mirror.poll(lambda _: False):
    pass
for spec in (merging, waiting):
    with agent_worker(agent, store, {}, print, runtime, Reporter(), breaker=None) as worker:
        worker.run_once()
    lander.create_worker(spec, store, print, runtime, None, True, forge=forge).run_once()
"""


@pytest.fixture(params=["github", "gitea"] if LONG else ["github"])
def swarm(request, project, make_team, tmp_path):
    """A swarm that merges without CI. Each run of its check adds a line to the file `checks`."""
    team = make_team(request.param, protected=False)
    swarm = ForgeSwarm(project, team)
    swarm.rules = MERGING
    swarm.landing["check"] = f"echo >> {tmp_path}/checks"
    return swarm


@pytest.fixture
def clone(tmp_path):
    """A second clone with an empty store."""
    project = Project(tmp_path / "clone")
    with closing(project.store):
        yield project


def land(swarm, task_id):
    swarm.run_until(lambda: swarm.status(task_id) == "landed")


def before_first(monkeypatch, owner, name, action):
    """Run `action` before the first call of a function."""
    function = getattr(owner, name)

    def wrapper(*arguments, **options):
        monkeypatch.setattr(owner, name, function)
        action()
        return function(*arguments, **options)

    monkeypatch.setattr(owner, name, wrapper)


def open_pull(swarm, task_id):
    """Run until the task has a pull request, and only then allow merging. Return its number."""
    rules = swarm.rules
    swarm.rules = rules | {"merge": False}
    number = swarm.reach(task_id, "review")["number"]
    swarm.rules = rules
    return number


@both_ways
@pytest.mark.parametrize("stage", ["committing", "submitting", "checking"])
def test_a_comment_on_the_issue_changes_what_lands(swarm, monkeypatch, rules, stage):
    swarm.rules = rules
    issue, task_id = swarm.issue("Keep logs for 30 days", "echo 30 > days", "echo 90 > days; echo Now 90.")

    def comment():
        swarm.team.comment(issue, "Please use 90")
        if stage != "checking":  # the landing does not depend on the poller
            swarm.poll()

    places = {
        "committing": (results, "finish"),
        "submitting": (results, "output"),
        "checking": (Checker, "run"),
    }
    before_first(monkeypatch, *places[stage], comment)
    land(swarm, task_id)
    swarm.step()
    assert swarm.team.files()["days"] == "90\n"
    assert [prompt.count("Please use 90") for prompt in swarm.prompts(task_id)] == [0, 1]
    assert ["> Now 90." in post for post in swarm.posts(issue)] == [False, True]


def test_a_comment_from_the_tokens_owner_during_the_last_check_stops_the_merge(project, swarm, monkeypatch):
    team = swarm.team
    project.env[TOKEN_VARIABLE] = team.env[TOKEN_VARIABLE] = team.tokens["maintainer"]
    issue, task_id = swarm.issue("Keep logs", "echo 30 > days", "echo 90 > days")
    team.comment(open_pull(swarm, task_id), "LGTM")
    team.push("main", {"later": ""})
    before_first(monkeypatch, Checker, "run", lambda: team.comment(issue, "Please use 90"))
    land(swarm, task_id)
    assert (team.files()["days"], len(swarm.prompts(task_id))) == ("90\n", 2)


def test_nothing_lands_during_an_outage_and_only_a_long_one_ends_a_drain(project, swarm, monkeypatch):
    monkeypatch.setattr(drain, "BLOCKED_SECONDS", 0)
    monkeypatch.setattr(drain, "BLOCKED_POLL_SECONDS", 0)
    swarm.rules = None
    issue, _ = swarm.issue("Keep logs", "echo 30 > days", "echo 90 > days")
    swarm.step()
    draining = drain.Drain(project.store, [QUEUE], real_runtime())
    with mock.patch.object(RestForge, "issue", side_effect=ForgeUnavailable("down")):
        swarm.step()
        assert not draining.is_stuck()
        swarm.run_until(draining.is_stuck)
    assert "cannot read the comments" in swarm.problem()
    swarm.team.comment(issue, "Please use 90")
    swarm.run_until(draining.is_empty)
    assert swarm.team.files()["days"] == "90\n"


@pytest.mark.parametrize(("error", "is_supervised"), [(ForgeNotFound, True), (ForgeUnavailable, False)])
def test_a_deleted_issue_holds_nothing_and_the_land_command_only_warns(swarm, error, is_supervised):
    swarm.rules = None
    _, task_id = swarm.issue("Keep logs", "echo 30 > days")
    swarm.step()
    spec = msgspec.structs.replace(swarm._spec(None, swarm.landing), is_supervised=is_supervised)
    with (
        mock.patch.object(RestForge, "issue", side_effect=error("no issue")),
        mock.patch.object(swarm, "_spec", return_value=spec),
    ):
        swarm.step()
    assert swarm.status(task_id) == "landed"
    assert ("cannot read the comments" in str(swarm.messages)) != is_supervised


def test_a_comment_interrupts_an_agents_turn(project, swarm, monkeypatch):
    monkeypatch.setattr(mailbox, "POLL_SECONDS", 0.05)
    issue, task_id = swarm.issue("Keep logs")
    swarm.team.edit_issue(issue, body="> say Hello\n> think")
    swarm.poll()
    with in_process.draining(project, Agents(AGENT), lands=True):
        until(Path(project.env["SCRIPTED_SESSIONS"], "thinking").exists, "the turn")
        swarm.team.comment(issue, "> write days 90")
        swarm.poll()
    land(swarm, task_id)
    assert (swarm.team.files()["days"].strip(), len(project.store.tasks(QUEUE).tasks)) == ("90", 1)


def test_an_agent_that_comments_on_its_own_issue_does_not_run_forever(swarm, monkeypatch):
    monkeypatch.setattr(issue_messages, "RUNS_MAX", 2)
    issue, task_id = swarm.issue("Add a", *["echo 1 >> a"] * 4)
    finish = results.finish

    def comment(*arguments, **options):
        swarm.team.comment(issue, "Done.")
        swarm.poll()
        return finish(*arguments, **options)

    monkeypatch.setattr(results, "finish", comment)
    swarm.step()
    assert (len(swarm.prompts(task_id)), "after 2 runs" in swarm.errors(task_id)[0]) == (2, True)


def test_an_approval_that_only_agrees_starts_no_agent(swarm):
    swarm.task("a", "echo 1 > a")
    number = open_pull(swarm, "a")
    for text in (
        "LGTM",
        "Looks good",
        "Looks good to me, thanks! :tada:",
        "Approved.",
        "👍",
        "<!-- tessera: ignore -->Built.",
    ):
        swarm.team.review(number, "approved", text)
    swarm.reach("a", "landed", rounds=1)


def test_text_after_the_last_round_waits_for_a_person(swarm):
    swarm.rules = MERGING | {"rounds": 0}
    issue, task_id = swarm.issue("Add a", "echo 1 > a")
    number = open_pull(swarm, task_id)
    swarm.team.review(number, "approved", "Make it two.")
    swarm.step()
    assert (swarm.status(task_id), len(swarm.prompts(task_id))) == ("an answer", 1)
    swarm.team.comment(number, "/tessera accept")
    swarm.rules["merge"] = False
    swarm.reach(task_id, "merge")
    swarm.rules["merge"] = True
    swarm.team.comment(issue, "Make it three.")
    swarm.reach(task_id, "an answer")
    assert ["needs a person" in post for post in swarm.posts(number)] == [True, False, True]
    swarm.team.comment(number, "/tessera accept")
    swarm.reach(task_id, "landed", rounds=1)


@pytest.mark.parametrize("swarm", ["github"], indirect=True)
@pytest.mark.parametrize("rounds", [0, 1])
def test_a_comment_takes_a_pull_request_out_of_the_merge_queue(swarm, rounds):
    team = swarm.team
    team.add_ruleset(merge_queue=True)
    swarm.rules = MERGING | {"rounds": rounds}
    issue, task_id = swarm.issue("Keep logs", "echo 30 > days", "echo 90 > days")
    number = swarm.reach(task_id, "the merge queue")["number"]
    team.comment(issue, "Please use 90")
    swarm.step(agents=False)
    team.run_merge_queue()
    assert team.pull(number)["state"] == "open"
    if not rounds:
        team.comment(number, "/tessera accept")
    swarm.reach(task_id, "the merge queue")
    team.run_merge_queue()
    assert team.files()["days"] == ("90\n" if rounds else "30\n")


@pytest.mark.parametrize("swarm", ["github"], indirect=True)
def test_a_person_can_return_a_pull_request_to_the_merge_queue(swarm):
    team = swarm.team
    team.add_ruleset(merge_queue=True)
    swarm.rules = MERGING | {"rounds": 0}
    swarm.task("a", "touch a")
    number = swarm.reach("a", "the merge queue")["number"]
    team.comment(number, "This ships in 2.1")
    swarm.reach("a", "an answer")
    with closing(open_forge(swarm._spec(None, swarm.landing).forge, team.env, swarm._forge_clock)) as forge:
        forge.merge(number, forge.pull_request(number).head, "squash", "Add a")
    swarm.step()
    team.run_merge_queue()
    assert "a" in team.files()


def test_an_unacknowledged_answer_on_a_pull_request_is_no_comment(project, swarm):
    store = project.store
    swarm.task("a", "echo 1 > a", "echo 2 > a", "echo 3 > a")
    number = open_pull(swarm, "a")
    swarm.team.comment(number, "Change it.")
    swarm.reach("a", "the agent", agents=False)
    lease = store.claim(QUEUE, "agent")
    store.park(lease.task_id, lease.fencing_token, "To what?")
    swarm.poll()
    swarm.team.comment(number, "To two.")
    outage = mock.patch.object(RestForge, "add_comment", side_effect=ForgeUnavailable("down"))
    with outage, pytest.raises(ForgeUnavailable):
        swarm.poll()
    land(swarm, "a")
    assert swarm.team.files()["a"] == "2\n"


@pytest.mark.parametrize(("response", "questions"), [("echo Soon.", 0), ("echo 2 > a", 1)])
def test_only_a_reply_keeps_the_approval_of_a_risky_change(project, swarm, monkeypatch, response, questions):
    store = project.store
    monkeypatch.setattr(stages, "_cancelled_work", lambda *_: ["other"])
    swarm.rules = None
    issue, task_id = swarm.issue("Add a", "echo 1 > a", response)
    swarm.run_until(lambda: store.questions(open=True).questions)
    swarm.team.comment(issue, "When will this land?")
    store.answer(store.questions(open=True).questions[0].question_id, "allow")
    swarm.run_until(lambda: store.questions(open=True).questions or swarm.status(task_id) == "landed")
    assert (len(swarm.prompts(task_id)), len(store.questions(open=True).questions)) == (2, questions)


def test_the_hints_after_a_failed_landing_name_the_users_task(project, swarm, cli):
    project.store.define_queue(QUEUES[1], max_attempts=1)
    issue, task_id = swarm.issue("Add a", "echo 1 > a")
    swarm.step()
    lease = project.store.claim(QUEUES[1], "lander")
    project.store.submit(lease.task_id, lease.fencing_token, None, "key", ok=False, error="no")
    swarm.poll()
    assert f"`tessera retry {task_id}`" in swarm.posts(issue)[0]
    assert "retry land:" not in cli.run("logs", task_id) + cli.run("logs", lease.task_id)
    cli.run("retry", task_id)
    land(swarm, task_id)


def test_the_text_of_an_approval_is_read_before_the_merge(swarm):
    swarm.task("a", "echo 1 > old", "mv old new")
    number = open_pull(swarm, "a")
    swarm.team.review(number, "approved", "EVIL", by="outsider")
    swarm.team.review(number, "approved", "Fine, but rename the file before merging")
    swarm.run_until(lambda: swarm.posts(number))
    swarm.team.review(number, "approved")
    swarm.reach("a", "landed", rounds=2)
    assert ("new" in swarm.team.files(), "EVIL" in swarm.prompts("a")[1]) == (True, False)


@pytest.mark.parametrize("reaction", ["approve", "accept"])
def test_a_change_that_an_approval_has_caused_waits_for_a_person(swarm, reaction):
    swarm.task("a", "echo note >> a", "echo note >> a", "echo Yes.")
    number = open_pull(swarm, "a")
    swarm.team.review(number, "approved", "Thanks, this is what I wanted.")
    if reaction == "accept":
        swarm.team.comment(number, "Nice work.")
    swarm.run_until(lambda: swarm.posts(number))
    assert "changed since its approval" in swarm.posts(number)[0]
    swarm.team.review(number, "approved", by="outsider")
    swarm.team.comment(number, "@ada any thoughts?")
    swarm.run_until(lambda: swarm.posts(number)[1:])
    swarm.step()
    assert swarm.status("a") == "review"
    assert "a" not in swarm.team.files()

    if reaction == "approve":
        swarm.team.review(number, "approved")
    else:
        swarm.team.comment(number, "/tessera accept")
    swarm.reach("a", "landed", rounds=3)


def test_remarks_cost_no_check_review_push_or_round(project, swarm, tmp_path):
    team = swarm.team
    team.protect(ci=False)
    swarm.rules = MERGING | {"rounds": 2}
    reviewer = Reviewer(swarm, tmp_path, APPROVE, APPROVE)
    issue, task_id = swarm.issue("Add a", "echo 1 > a", "echo Gladly.", "echo 2 > a", "echo Much obliged.")
    number = open_pull(swarm, task_id)
    team.comment(issue, "Good to see this moving.")
    swarm.run_until(lambda: swarm.posts(number))
    team.comment(number, "Make it two.")
    swarm.run_until(lambda: "Pushed" in swarm.posts(number)[-1])
    head = team.pull(number)["head"]["sha"]
    team.review(number, "approved", "Well done.")
    pull = swarm.reach(task_id, "landed", rounds=4)

    assert (pull["head"]["sha"], len(reviewer.prompts), (tmp_path / "checks").read_text()) == (
        head,
        2,
        "\n\n",
    )
    assert "Good to see this moving." in reviewer.prompts[1]
    assert ("Gladly." in swarm.posts(issue)[-1], "obliged" in swarm.posts(number)[-1]) == (True, True)
    team.fetch()
    assert "obliged" not in pull["body"] + team.git("log", "origin/main")
    prompt = swarm.prompts(task_id)[-1]
    assert ("may need no change" in prompt, "Fix this problem" in prompt) == (True, False)
    assert verify(project.path, pull["merge_commit_sha"]).ok


def test_a_reply_to_a_comment_on_the_pull_request_still_waits_for_a_later_approval(swarm, cli):
    swarm.task("a", "echo 1 > a", "echo Understood.")
    number = open_pull(swarm, "a")
    assert "Comment on its pull request" in cli.run("tell", "a", "Wait.", code=1)
    swarm.team.comment(number, "Do not merge this yet.")
    swarm.reach("a", "the agent", agents=False)
    swarm.team.review(number, "approved")
    swarm.run_until(lambda: swarm.posts(number))
    assert swarm.status("a") == "review"
    swarm.team.comment(number, "/tessera accept")
    swarm.reach("a", "landed", rounds=2)


@both_ways
def test_a_comment_ends_the_wait_for_a_review_and_a_reply_keeps_the_verdicts(
    project, swarm, cli, tmp_path, rules
):
    swarm.rules = rules
    reviewer = Reviewer(swarm, tmp_path, APPROVE, person=True)
    issue, task_id = swarm.issue("Add a", "echo 1 > a", "echo Soon.", "echo Yes.")
    swarm.run_until(lambda: project.store.questions(open=True).questions)
    swarm.team.comment(issue, "When will this land?")
    swarm.run_until(lambda: swarm.prompts(task_id)[1:] and project.store.questions(open=True).questions)
    (asked,) = project.store.questions(open=True).questions
    cli.run("review", "approve", task_id)
    swarm.team.push("main", {"later": ""})
    swarm.team.comment(issue, "Today?")
    land(swarm, task_id)
    assert (len(reviewer.prompts), len(swarm.prompts(task_id))) == (1, 3)
    (facts,) = predicates(project, swarm.outcome(task_id)["landed"])
    assert {each["commit"] for each in msgspec.to_builtins(facts)["approvals"]} == {asked.subject["commit"]}


def test_a_reopened_pull_request_does_not_repeat_a_finished_round(project, swarm):
    swarm.task("a", "echo 1 > a", "echo 2 > a")
    number = open_pull(swarm, "a")
    swarm.team.review(number, "approved", "Make it two.")
    swarm.reach("a", "the agent", rounds=2)
    project.store.cancel("land:again1:a", "Not now.")
    swarm.reach("a", "failed")
    swarm.team.reopen(number)
    swarm.reach("a", "review", rounds=2)
    swarm.team.comment(number, "/tessera accept")
    swarm.reach("a", "landed", rounds=2)
    assert swarm.team.files()["a"] == "2\n"


def test_text_that_a_dismissal_or_a_merge_overtakes_is_refused_aloud(swarm):
    team = swarm.team
    swarm.rules = MERGING | {"merge": False}
    swarm.task("a", "echo 1 > a")
    number = open_pull(swarm, "a")
    team.dismiss(number, team.review(number, "approved", "Rename it."))
    swarm.run_until(lambda: swarm.posts(number))
    team.comment(number, "Make it two.")
    team.merge(number)
    swarm.reach("a", "landed", rounds=1)
    dismissed, merged = swarm.posts(number)
    assert ("was dismissed" in dismissed, "merged before" in merged) == (True, True)


@pytest.mark.parametrize("ending", ["merge", "close"])
def test_a_fresh_clone_waits_for_an_open_pull_request(swarm, clone, ending):
    team = swarm.team
    issue, task_id = swarm.issue("Add a", "echo 1 > a")
    number = open_pull(swarm, task_id)
    team.edit_issue(number, body="Merging this does not close the issue.")
    dependent = team.open_issue("Use a", f"Depends on #{issue}", label=swarm.label)
    swarm.move_to(clone)
    swarm.run_until(lambda: swarm.posts(dependent))
    swarm.step()
    assert clone.store.tasks(QUEUE).tasks == []
    status, notice = swarm.posts(issue)
    assert task_id in status
    assert all(team.pull(number)["html_url"] in text for text in (notice, swarm.messages[-1]))

    getattr(team, ending)(number)
    swarm.run_until(lambda: clone.store.tasks(QUEUE).tasks, agents=False)
    started = [task.brief["forge_issue"]["number"] for task in clone.store.tasks(QUEUE).tasks]
    assert started == ([dependent] if ending == "merge" else [issue, dependent])


def test_a_subtask_reads_the_issue_with_a_workers_key_and_holds_a_fresh_clone(project, swarm, clone):
    store = project.store
    issue, task_id = swarm.issue("Keep logs", "true")
    (child,) = store.split(task_id, store.claim(QUEUE, "agent").fencing_token, [{"brief": {}}])
    swarm.scripts(child, "echo 30 > days", "echo 90 > days")
    key = store.issue_key(name="lander", queues=list(QUEUES), effect_classes=["read"]).key
    swarm.lander_store = store.as_key(key)
    open_pull(swarm, child)
    swarm.move_to(clone)
    swarm.run_until(lambda: "already opened" in swarm.posts(issue)[-1])

    swarm.move_to(project)
    swarm.lander_store = store.as_key(key)
    swarm.team.comment(issue, "Please use 90")
    land(swarm, child)
    assert swarm.team.files()["days"] == "90\n"


@pytest.mark.parametrize("swarm", ["github"], indirect=True)  # Gitea lets no stranger open it
def test_a_strangers_pull_request_holds_no_issue(swarm):
    team = swarm.team
    branch = f"tessera-pr/{team.repository.partition('/')[2]}-issue-2-01234567"
    team.push(branch, {"stale": ""})
    team.open_pull(branch, body="<!-- tessera:begin 0 -->\nCloses #2\n<!-- tessera:end -->", by="outsider")
    assert swarm.issue("Add a")[0] == 2


def test_the_upgrade_starts_a_round_only_for_unread_text_on_unfinished_work(project, swarm, clone):
    team = swarm.team
    swarm.label = "agents"
    ids = {}
    for name in "ab":
        issue = team.open_issue(f"Add {name}", label=swarm.label)
        team.comment(issue, "An early comment")
        ids[issue] = f"{team.repository.partition('/')[2]}-issue-{issue}"
        swarm.scripts(ids[issue], f"echo 30 > {name}", f"echo 90 > {name}")
    agent = {"command": f"sh -e {project.path.with_name('scripts')}/agent"}
    specs = [swarm._spec(agent, swarm.landing), swarm._spec(None, swarm.landing)]
    with mock.patch.dict(MERGING, merge=False):
        specs.append(swarm._spec(None, swarm.landing))
    project.store.close()
    project.env["TESSERA_STORE"] = str(project.path.with_name("released.db"))
    env = project.env | {"PYTHONPATH": str(released_source("03a7432c"))}
    known = msgspec.json.encode([msgspec.structs.replace(each, sandbox=None) for each in specs])
    subprocess.run([sys.executable, "-c", RELEASED], input=known, env=env, check=True)
    project.store = tessera.open(env["TESSERA_STORE"])
    assert [pull["state"] for pull in team.pulls()] == ["closed", "open"]
    for issue in ids:
        team.comment(issue, "Please use 90")

    swarm.move_to(clone)
    swarm.run_until(lambda: "already opened" in swarm.posts(2)[-1])
    swarm.move_to(project)
    land(swarm, ids[2])
    assert [len(swarm.prompts(each)) for each in ids.values()] == [1, 2]
    assert [swarm.prompts(ids[2])[1].count(text) for text in ("An early comment", "use 90")] == [1, 1]
    assert [team.files()[name] for name in "ab"] == ["30\n", "90\n"]
