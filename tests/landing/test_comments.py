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
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.landing.dependencies import own_change
from tessera.landing.lifecycle import issue_messages
from tessera.landing.provenance.verification import verify
from tessera.repository.checks.checker import Checker
from tessera.repository.config import Agents
from tessera.repository.forges.connect import open_forge
from tessera.repository.forges.model import ForgeNotFound, ForgeUnavailable
from tessera.repository.forges.rest import RestForge
from tessera.team.agents import mailbox
from tessera.team.agents.committing import results
from tessera.team.supervisor import idle
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.team import TOKEN_VARIABLE
from tests.support.last_release import released_source
from tests.support.long_runs import LONG
from tests.support.team import in_process
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.landings import predicates
from tests.support.team.project import AGENT, Project
from tests.support.team.scripted_reviewer import APPROVE, Reviewer
from tests.support.team.shell_workers import QUEUE, QUEUES
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly
MERGING = {"merge": True, "ci": False, "ignore_jobs": ("*",)}
both_ways = pytest.mark.parametrize("rules", [None, MERGING], ids=["direct", "pull request"])
# Takes the specs of an agent and a lander. Lands the first issue, and opens a pull request for the second.
# Runs on release 0.7, and therefore uses its module paths.
RELEASED = """
import json, os, sys, msgspec.inspect, tessera
from tessera.core.runtime import real_runtime
from tessera.swarm import lander, poller
from tessera.swarm.forges.connect import open_forge
from tessera.swarm.spec import WorkerSpec
from tessera.swarm.supervisor.workers import agent_worker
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
def workers(request, project, make_team, tmp_path):
    """A team that merges without CI. Each run of its check adds a line to the file `checks`."""
    team = make_team(request.param, protected=False)
    workers = ForgeWorkers(project, team)
    workers.rules = MERGING
    workers.landing["check"] = f"echo >> {tmp_path}/checks"
    return workers


@pytest.fixture
def clone(tmp_path):
    """A second clone with an empty store."""
    project = Project(tmp_path / "clone")
    with closing(project.store):
        yield project


def land(workers, task_id):
    workers.run_until(lambda: workers.status(task_id) == "landed")


def before_first(monkeypatch, owner, name, action):
    """Run `action` before the first call of a function."""
    function = getattr(owner, name)

    def wrapper(*arguments, **options):
        monkeypatch.setattr(owner, name, function)
        action()
        return function(*arguments, **options)

    monkeypatch.setattr(owner, name, wrapper)


def open_pull(workers, task_id):
    """Run until the task has a pull request, and only then allow merging. Return its number."""
    rules = workers.rules
    workers.rules = rules | {"merge": False}
    number = workers.reach(task_id, "review")["number"]
    workers.rules = rules
    return number


@both_ways
@pytest.mark.parametrize("stage", ["committing", "submitting", "checking"])
def test_a_comment_on_the_issue_changes_what_lands(workers, monkeypatch, rules, stage):
    workers.rules = rules
    issue, task_id = workers.issue("Keep logs for 30 days", "echo 30 > days", "echo 90 > days; echo Now 90.")

    def comment():
        workers.team.comment(issue, "Please use 90")
        if stage != "checking":  # the landing does not depend on the poller
            workers.poll()

    places = {
        "committing": (results, "finish"),
        "submitting": (results, "submission"),
        "checking": (Checker, "run"),
    }
    before_first(monkeypatch, *places[stage], comment)
    land(workers, task_id)
    workers.step()
    assert workers.team.files()["days"] == "90\n"
    assert [prompt.count("Please use 90") for prompt in workers.prompts(task_id)] == [0, 1]
    assert ["> Now 90." in post for post in workers.posts(issue)] == [False, True]


def test_a_comment_from_the_tokens_owner_during_the_last_check_stops_the_merge(project, workers, monkeypatch):
    team = workers.team
    project.env[TOKEN_VARIABLE] = team.env[TOKEN_VARIABLE] = team.tokens["maintainer"]
    issue, task_id = workers.issue("Keep logs", "echo 30 > days", "echo 90 > days")
    team.comment(open_pull(workers, task_id), "LGTM")
    team.push("main", {"later": ""})
    before_first(monkeypatch, Checker, "run", lambda: team.comment(issue, "Please use 90"))
    land(workers, task_id)
    assert (team.files()["days"], len(workers.prompts(task_id))) == ("90\n", 2)


def test_nothing_lands_during_an_outage_and_only_a_long_one_ends_a_drain(project, workers, monkeypatch):
    monkeypatch.setattr(idle, "BLOCKED_SECONDS", 0)
    monkeypatch.setattr(idle, "BLOCKED_POLL_SECONDS", 0)
    workers.rules = None
    issue, _ = workers.issue("Keep logs", "echo 30 > days", "echo 90 > days")
    workers.step()
    draining = idle.Drain(project.store, [QUEUE], real_runtime())
    with mock.patch.object(RestForge, "issue", side_effect=ForgeUnavailable("down")):
        workers.step()
        assert not draining.is_stuck()
        workers.run_until(draining.is_stuck)
    assert "cannot read the comments" in workers.problem()
    workers.team.comment(issue, "Please use 90")
    workers.run_until(draining.is_empty)
    assert workers.team.files()["days"] == "90\n"


@pytest.mark.parametrize(("error", "is_supervised"), [(ForgeNotFound, True), (ForgeUnavailable, False)])
def test_a_deleted_issue_holds_nothing_and_the_land_command_only_warns(workers, error, is_supervised):
    workers.rules = None
    _, task_id = workers.issue("Keep logs", "echo 30 > days")
    workers.step()
    spec = msgspec.structs.replace(workers._spec(None, workers.landing), is_supervised=is_supervised)
    with (
        mock.patch.object(RestForge, "issue", side_effect=error("no issue")),
        mock.patch.object(workers, "_spec", return_value=spec),
    ):
        workers.step()
    assert workers.status(task_id) == "landed"
    assert ("cannot read the comments" in str(workers.messages)) != is_supervised


def test_a_comment_interrupts_an_agents_turn(project, workers, monkeypatch):
    monkeypatch.setattr(mailbox, "POLL_SECONDS", 0.05)
    issue, task_id = workers.issue("Keep logs")
    workers.team.edit_issue(issue, body="> say Hello\n> think")
    workers.poll()
    with in_process.draining(project, Agents(AGENT), lands=True):
        until(Path(project.env["SCRIPTED_SESSIONS"], "thinking").exists, "the turn")
        workers.team.comment(issue, "> write days 90")
        workers.poll()
    land(workers, task_id)
    assert (workers.team.files()["days"].strip(), len(project.store.tasks(QUEUE).tasks)) == ("90", 1)


def test_an_agent_that_comments_on_its_own_issue_does_not_run_forever(workers, monkeypatch):
    monkeypatch.setattr(issue_messages, "RUNS_MAX", 2)
    issue, task_id = workers.issue("Add a", *["echo 1 >> a"] * 4)
    finish = results.finish

    def comment(*arguments, **options):
        workers.team.comment(issue, "Done.")
        workers.poll()
        return finish(*arguments, **options)

    monkeypatch.setattr(results, "finish", comment)
    workers.step()
    assert (len(workers.prompts(task_id)), "after 2 runs" in workers.errors(task_id)[0]) == (2, True)


def test_an_approval_that_only_agrees_starts_no_agent(workers):
    workers.task("a", "echo 1 > a")
    number = open_pull(workers, "a")
    for text in (
        "LGTM",
        "Looks good",
        "Looks good to me, thanks! :tada:",
        "Approved.",
        "👍",
        "<!-- tessera: ignore -->Built.",
    ):
        workers.team.review(number, "approved", text)
    workers.reach("a", "landed", rounds=1)


def test_text_after_the_last_round_waits_for_a_person(workers):
    workers.rules = MERGING | {"rounds": 0}
    issue, task_id = workers.issue("Add a", "echo 1 > a")
    number = open_pull(workers, task_id)
    workers.team.review(number, "approved", "Make it two.")
    workers.step()
    assert (workers.status(task_id), len(workers.prompts(task_id))) == ("an answer", 1)
    workers.team.comment(number, "/tessera accept")
    workers.rules["merge"] = False
    workers.reach(task_id, "merge")
    workers.rules["merge"] = True
    workers.team.comment(issue, "Make it three.")
    workers.reach(task_id, "an answer")
    assert ["needs a person" in post for post in workers.posts(number)] == [True, False, True]
    workers.team.comment(number, "/tessera accept")
    workers.reach(task_id, "landed", rounds=1)


@pytest.mark.parametrize("workers", ["github"], indirect=True)
@pytest.mark.parametrize("rounds", [0, 1])
def test_a_comment_takes_a_pull_request_out_of_the_merge_queue(workers, rounds):
    team = workers.team
    team.add_ruleset(merge_queue=True)
    workers.rules = MERGING | {"rounds": rounds}
    issue, task_id = workers.issue("Keep logs", "echo 30 > days", "echo 90 > days")
    number = workers.reach(task_id, "the merge queue")["number"]
    team.comment(issue, "Please use 90")
    workers.step(agents=False)
    team.run_merge_queue()
    assert team.pull(number)["state"] == "open"
    if not rounds:
        team.comment(number, "/tessera accept")
    workers.reach(task_id, "the merge queue")
    team.run_merge_queue()
    assert team.files()["days"] == ("90\n" if rounds else "30\n")


@pytest.mark.parametrize("workers", ["github"], indirect=True)
def test_a_person_can_return_a_pull_request_to_the_merge_queue(workers):
    team = workers.team
    team.add_ruleset(merge_queue=True)
    workers.rules = MERGING | {"rounds": 0}
    workers.task("a", "touch a")
    number = workers.reach("a", "the merge queue")["number"]
    team.comment(number, "This ships in 2.1")
    workers.reach("a", "an answer")
    with closing(
        open_forge(workers._spec(None, workers.landing).forge, team.env, workers._forge_clock)
    ) as forge:
        forge.merge(number, forge.pull_request(number).head, "squash", "Add a")
    workers.step()
    team.run_merge_queue()
    assert "a" in team.files()


def test_an_unacknowledged_answer_on_a_pull_request_is_no_comment(project, workers):
    store = project.store
    workers.task("a", "echo 1 > a", "echo 2 > a", "echo 3 > a")
    number = open_pull(workers, "a")
    workers.team.comment(number, "Change it.")
    workers.reach("a", "the agent", agents=False)
    lease = store.claim(QUEUE, "agent")
    store.park(lease.task_id, lease.fencing_token, "To what?")
    workers.poll()
    workers.team.comment(number, "To two.")
    outage = mock.patch.object(RestForge, "add_comment", side_effect=ForgeUnavailable("down"))
    with outage, pytest.raises(ForgeUnavailable):
        workers.poll()
    land(workers, "a")
    assert workers.team.files()["a"] == "2\n"


@pytest.mark.parametrize(("response", "questions"), [("echo Soon.", 0), ("echo 2 > a", 1)])
def test_only_a_reply_keeps_the_approval_of_a_risky_change(
    project, workers, monkeypatch, response, questions
):
    store = project.store
    monkeypatch.setattr(own_change, "cancelled_branches", lambda *_: ["other"])
    workers.rules = None
    issue, task_id = workers.issue("Add a", "echo 1 > a", response)
    workers.run_until(lambda: store.questions(open=True).questions)
    workers.team.comment(issue, "When will this land?")
    store.answer(store.questions(open=True).questions[0].question_id, "allow")
    workers.run_until(lambda: store.questions(open=True).questions or workers.status(task_id) == "landed")
    assert (len(workers.prompts(task_id)), len(store.questions(open=True).questions)) == (2, questions)


def test_the_hints_after_a_failed_landing_name_the_users_task(project, workers, cli):
    project.store.define_queue(QUEUE, max_attempts=1)
    issue, task_id = workers.issue("Add a", "echo 1 > a")
    workers.step()
    lease = project.store.claim(QUEUE, "lander", addresses=[DEFAULT_LANDER], only_addressed=[QUEUE])
    project.store.submit(lease.task_id, lease.fencing_token, None, "key", ok=False, error="no")
    workers.poll()
    assert f"`tessera retry {task_id}`" in workers.posts(issue)[0]
    cli.run("retry", task_id)
    land(workers, task_id)


def test_the_text_of_an_approval_is_read_before_the_merge(workers):
    workers.task("a", "echo 1 > old", "mv old new")
    number = open_pull(workers, "a")
    workers.team.review(number, "approved", "EVIL", by="outsider")
    workers.team.review(number, "approved", "Fine, but rename the file before merging")
    workers.run_until(lambda: workers.posts(number))
    workers.team.review(number, "approved")
    workers.reach("a", "landed", rounds=2)
    assert ("new" in workers.team.files(), "EVIL" in workers.prompts("a")[1]) == (True, False)


@pytest.mark.parametrize("reaction", ["approve", "accept"])
def test_a_change_that_an_approval_has_caused_waits_for_a_person(workers, reaction):
    workers.task("a", "echo note >> a", "echo note >> a", "echo Yes.")
    number = open_pull(workers, "a")
    workers.team.review(number, "approved", "Thanks, this is what I wanted.")
    if reaction == "accept":
        workers.team.comment(number, "Nice work.")
    workers.run_until(lambda: workers.posts(number))
    assert "changed since its approval" in workers.posts(number)[0]
    workers.team.review(number, "approved", by="outsider")
    workers.team.comment(number, "@ada any thoughts?")
    workers.run_until(lambda: workers.posts(number)[1:])
    workers.step()
    assert workers.status("a") == "review"
    assert "a" not in workers.team.files()

    if reaction == "approve":
        workers.team.review(number, "approved")
    else:
        workers.team.comment(number, "/tessera accept")
    workers.reach("a", "landed", rounds=3)


def test_remarks_cost_no_check_review_push_or_round(project, workers, tmp_path):
    team = workers.team
    team.protect(ci=False)
    workers.rules = MERGING | {"rounds": 2}
    reviewer = Reviewer(workers, tmp_path, APPROVE, APPROVE)
    issue, task_id = workers.issue("Add a", "echo 1 > a", "echo Gladly.", "echo 2 > a", "echo Much obliged.")
    number = open_pull(workers, task_id)
    team.comment(issue, "Good to see this moving.")
    workers.run_until(lambda: workers.posts(number))
    team.comment(number, "Make it two.")
    workers.run_until(lambda: "Pushed" in workers.posts(number)[-1])
    head = team.pull(number)["head"]["sha"]
    team.review(number, "approved", "Well done.")
    pull = workers.reach(task_id, "landed", rounds=4)

    assert (pull["head"]["sha"], len(reviewer.prompts), (tmp_path / "checks").read_text()) == (
        head,
        2,
        "\n\n",
    )
    assert "Good to see this moving." in reviewer.prompts[1]
    assert ("Gladly." in workers.posts(issue)[-1], "obliged" in workers.posts(number)[-1]) == (True, True)
    team.fetch()
    assert "obliged" not in pull["body"] + team.git("log", "origin/main")
    prompt = workers.prompts(task_id)[-1]
    assert ("may need no change" in prompt, "Fix this problem" in prompt) == (True, False)
    assert verify(project.path, pull["merge_commit_sha"]).ok


def test_a_reply_to_a_comment_on_the_pull_request_still_waits_for_a_later_approval(workers, cli):
    workers.task("a", "echo 1 > a", "echo Understood.")
    number = open_pull(workers, "a")
    assert "Comment on its pull request" in cli.run("tell", "a", "Wait.", code=1)
    workers.team.comment(number, "Do not merge this yet.")
    workers.reach("a", "the agent", agents=False)
    workers.team.review(number, "approved")
    workers.run_until(lambda: workers.posts(number))
    assert workers.status("a") == "review"
    workers.team.comment(number, "/tessera accept")
    workers.reach("a", "landed", rounds=2)


@both_ways
def test_a_comment_ends_the_wait_for_a_review_and_a_reply_keeps_the_verdicts(
    project, workers, cli, tmp_path, rules
):
    workers.rules = rules
    reviewer = Reviewer(workers, tmp_path, APPROVE, person=True)
    issue, task_id = workers.issue("Add a", "echo 1 > a", "echo Soon.", "echo Yes.")
    workers.run_until(lambda: project.store.questions(open=True).questions)
    workers.team.comment(issue, "When will this land?")
    workers.run_until(lambda: workers.prompts(task_id)[1:] and project.store.questions(open=True).questions)
    (asked,) = project.store.questions(open=True).questions
    cli.run("review", "approve", task_id)
    workers.team.push("main", {"later": ""})
    workers.team.comment(issue, "Today?")
    land(workers, task_id)
    assert (len(reviewer.prompts), len(workers.prompts(task_id))) == (1, 3)
    (facts,) = predicates(project, workers.outcome(task_id)["landed"])
    assert {each["commit"] for each in msgspec.to_builtins(facts)["approvals"]} == {asked.subject["commit"]}


def test_a_reopened_pull_request_does_not_repeat_a_finished_round(project, workers):
    workers.task("a", "echo 1 > a", "echo 2 > a")
    number = open_pull(workers, "a")
    workers.team.review(number, "approved", "Make it two.")
    workers.reach("a", "the agent", rounds=2)
    project.store.cancel("a", "Not now.")
    workers.reach("a", "failed")
    workers.team.reopen(number)
    workers.reach("a", "review", rounds=2)
    workers.team.comment(number, "/tessera accept")
    workers.reach("a", "landed", rounds=2)
    assert workers.team.files()["a"] == "2\n"


def test_text_that_a_dismissal_or_a_merge_overtakes_is_refused_aloud(workers):
    team = workers.team
    workers.rules = MERGING | {"merge": False}
    workers.task("a", "echo 1 > a")
    number = open_pull(workers, "a")
    team.dismiss(number, team.review(number, "approved", "Rename it."))
    workers.run_until(lambda: workers.posts(number))
    team.comment(number, "Make it two.")
    team.merge(number)
    workers.reach("a", "landed", rounds=1)
    dismissed, merged = workers.posts(number)
    assert ("was dismissed" in dismissed, "merged before" in merged) == (True, True)


@pytest.mark.parametrize("ending", ["merge", "close"])
def test_a_fresh_clone_waits_for_an_open_pull_request(workers, clone, ending):
    team = workers.team
    issue, task_id = workers.issue("Add a", "echo 1 > a")
    number = open_pull(workers, task_id)
    team.edit_issue(number, body="Merging this does not close the issue.")
    dependent = team.open_issue("Use a", f"Depends on #{issue}", label=workers.label)
    workers.move_to(clone)
    workers.run_until(lambda: workers.posts(dependent))
    workers.step()
    assert clone.store.tasks(QUEUE).tasks == []
    status, notice = workers.posts(issue)
    assert task_id in status
    assert all(team.pull(number)["html_url"] in text for text in (notice, workers.messages[-1]))

    getattr(team, ending)(number)
    workers.run_until(lambda: clone.store.tasks(QUEUE).tasks, agents=False)
    started = [task.brief["forge_issue"]["number"] for task in clone.store.tasks(QUEUE).tasks]
    assert started == ([dependent] if ending == "merge" else [issue, dependent])


def test_a_subtask_reads_the_issue_with_a_workers_key_and_holds_a_fresh_clone(project, workers, clone):
    store = project.store
    issue, task_id = workers.issue("Keep logs", "true")
    (child,) = store.split(task_id, store.claim(QUEUE, "agent").fencing_token, [{"brief": {}}])
    workers.scripts(child, "echo 30 > days", "echo 90 > days")
    key = store.issue_key(name="lander", queues=list(QUEUES), effect_classes=["read"]).key
    workers.lander_store = store.as_key(key)
    open_pull(workers, child)
    workers.move_to(clone)
    workers.run_until(lambda: "already opened" in workers.posts(issue)[-1])

    workers.move_to(project)
    workers.lander_store = store.as_key(key)
    workers.team.comment(issue, "Please use 90")
    land(workers, child)
    assert workers.team.files()["days"] == "90\n"


@pytest.mark.parametrize("workers", ["github"], indirect=True)  # Gitea lets no stranger open it
def test_a_strangers_pull_request_holds_no_issue(workers):
    team = workers.team
    branch = f"tessera-pr/{team.repository.partition('/')[2]}-issue-2-01234567"
    team.push(branch, {"stale": ""})
    team.open_pull(branch, body="<!-- tessera:begin 0 -->\nCloses #2\n<!-- tessera:end -->", by="outsider")
    assert workers.issue("Add a")[0] == 2


def test_the_upgrade_starts_a_round_only_for_unread_text_on_unfinished_work(project, workers, clone):
    team = workers.team
    workers.label = "agents"
    ids = {}
    for name in "ab":
        issue = team.open_issue(f"Add {name}", label=workers.label)
        team.comment(issue, "An early comment")
        ids[issue] = f"{team.repository.partition('/')[2]}-issue-{issue}"
        workers.scripts(ids[issue], f"echo 30 > {name}", f"echo 90 > {name}")
    agent = {"command": f"sh -e {project.path.with_name('scripts')}/agent"}
    specs = [workers._spec(agent, workers.landing), workers._spec(None, workers.landing)]
    with mock.patch.dict(MERGING, merge=False):
        specs.append(workers._spec(None, workers.landing))
    project.store.close()
    project.env["TESSERA_STORE"] = str(project.path.with_name("released.db"))
    env = project.env | {"PYTHONPATH": str(released_source("03a7432c"))}
    known = msgspec.json.encode([msgspec.structs.replace(each, sandbox=None) for each in specs])
    subprocess.run([sys.executable, "-c", RELEASED], input=known, env=env, check=True)
    project.store = tessera.open(env["TESSERA_STORE"])
    assert [pull["state"] for pull in team.pulls()] == ["closed", "open"]
    for issue in ids:
        team.comment(issue, "Please use 90")

    workers.move_to(clone)
    workers.run_until(lambda: "already opened" in workers.posts(2)[-1])
    workers.move_to(project)
    land(workers, ids[2])
    assert [len(workers.prompts(each)) for each in ids.values()] == [1, 2]
    assert [workers.prompts(ids[2])[1].count(text) for text in ("An early comment", "use 90")] == [1, 1]
    assert [team.files()[name] for name in "ab"] == ["30\n", "90\n"]
