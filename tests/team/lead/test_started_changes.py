"""A lead delegates changes, which land through a real supervisor and the merge queue."""

import json
import re

import pytest

from tessera.changes.git_history.landed import Verdict
from tessera.team.lead import change_reports
from tests.support.team.agent_dialogue import prompts
from tests.support.team.started_team import SCRIPTED, continued_as, critic_in
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}


@pytest.fixture
def critic(team):
    return critic_in(team)


def commit_in(text):
    return re.search(r"as commit (\w+)", text)[1]


def question_in(text):
    return re.search(r"question_id ([\w:-]+)", text)[1]


def subjects(project, branch="main"):
    return project.git("log", "--format=%s", branch).splitlines()


def test_changes_land_in_the_leads_branch_despite_a_conflict_and_a_failed_check(team, project):
    project.git("switch", "--quiet", "-c", "feature")
    team.set_up({**SCRIPTED, "count": 3}, landing=LANDING)
    lead = team.lead()

    ids = [
        lead.change("await go", "write shared a", "fix write shared a+b", "say Added a.", title="Add a"),
        lead.change("await go", "write shared b", "fix write shared a+b", title="Add b"),
        lead.change("await go", "write c c", "break broken", title="Add c"),
    ]
    until(lambda: len(project.worktrees()) == 3, 60)
    (team.sessions / "go").touch()
    results = [lead.result(task_id) for task_id in ids]

    for title, text in zip(("Add a", "Add b", "Add c"), results, strict=True):
        assert project.git("log", "-1", "--format=%s", commit_in(text)).strip() == title
        assert "It has landed in feature as commit" in text
        assert "It passed the check `test ! -e broken`: it gave no results for single tests" in text
        assert "\nNot reviewed." in text
    assert 'Changed files (1): ["c"]' in results[2]
    assert sorted(subjects(project, "feature")[:3]) == ["Add a", "Add b", "Add c"]
    assert (project.path / "shared").read_text() == "a+b\n"
    assert project.files("main") == ["README"]
    assert project.branches() == ["feature", "main"]


def test_both_are_told_which_files_a_change_lacks_and_that_it_is_unchecked(team, project):
    team.set_up(landing={"gates": True})
    lead = team.lead(project.path / "user")
    steps = ["show cat user/edited", "prompt", "split More", "write a a"]

    response = lead.call("delegate", text="\n".join(["Add a", *steps]), worktree="change", uncommitted=False)
    task_id = re.search(r"as (\S+)\.", response)[1]
    text = lead.result(task_id)
    answer = json.dumps(team.project.outputs(task_id))

    assert "to the branch main.\nThe agent lacks your uncommitted changes to:\n" in response
    assert "> user/edited\n> user/staged\n" in response
    assert "It is unchecked" in text
    assert "cannot start others" in answer


def test_both_are_told_of_an_ignored_file_that_the_task_names(team, project):
    """The file is not copied. A `read` agent also learns how to install the dependencies."""
    project.commit(".gitignore", ".plans/\n*.local\nbuild")
    for name in (".plans/cove.md", "shared.local", "build/out"):
        project.write(name, "private words")
    team.set_up(landing=LANDING, workspace={"copy": ["shared.local"], "setup": "echo installed"})
    lead = team.lead()
    title = "Implement .plans/cove.md. See `shared.local` and README, and build it"

    response = lead.call(
        "delegate", text=f"{title}\nshow test -e .pla?s && touch copied\nprompt\nwrite a a", worktree="change"
    )
    task_id = re.search(r"as (\S+)\.", response)[1]
    lead.result(task_id)
    answer = project.outputs(task_id)[0]["answer"]
    reader = lead.ask(f"show test -e {project.path}/.plans/cove.md", "prompt")

    assert re.search(r"because git ignores them:\n> .plans/cove.md\n[^>]", response)
    assert "because git ignores them:\n- .plans/cove.md\nIf" in answer
    assert "copied" not in project.files()
    assert ".plans/cove.md (ignored by git)" in reader
    assert "If you need them, run: `echo installed`" in reader


def test_a_change_is_not_done_while_an_edit_of_the_users_is_in_its_way(team, project):
    team.set_up(landing=LANDING)
    project.write("README", "The user's.")
    lead = team.lead()
    task_id = lead.change("write README new")

    assert "commit or stash README" in lead.until(task_id, "is blocked. Tell the user")
    assert (project.path / "README").read_text() == "The user's.\n"
    project.git("checkout", "README")

    assert "done by scripted" in lead.result(task_id)
    assert (project.path / "README").read_text() == "new\n"


def test_a_reviewers_findings_go_back_to_the_authors_conversation(team, project, critic):
    team.set_up(SCRIPTED, critic, landing=LANDING)
    log = team.sessions / "log"
    lead = team.lead()

    reviewed = lead.change(f"log {log}", "write a a", "write bug x", to="scripted", review="critic")
    text = lead.result(reviewed)
    unreviewed = lead.result(lead.change("write b b", to="scripted"))

    assert re.search(r"Approved by .*, reviewer agent\.", text)
    assert "Not reviewed. swarm.toml turns the default review off." in unreviewed
    assert project.files() == ["README", "a", "b"]
    rounds = [each.agent for each in project.store.code_change(reviewed).rounds]
    assert rounds[0]["session"] == rounds[1]["session"]
    assert (team.sessions / "reviews").read_text().count('{"review": ') >= 2
    assert "## Running the code" in (team.sessions / "reviews").read_text()


def test_after_a_repair_the_reviewer_gets_the_summary_of_the_whole_change(team, critic):
    team.set_up(SCRIPTED, critic, landing=LANDING)
    lead = team.lead()
    steps = ["write a a", "break broken", "report done Adds a.", "fix report done Adds a. It is intact."]

    lead.result(lead.change(*steps, to="scripted", review="critic"))

    reviews = (team.sessions / "reviews").read_text()
    summaries = re.findall(r"author's summary\s+```(.*?)```", reviews, re.S)
    assert ["Adds a." in each for each in summaries] == [True, True]
    assert re.search(r"because it has failed in the merge queue\.\s+.*test ! -e broken", reviews)


def test_a_second_review_has_the_first_summary_and_explains_the_deleted_files(team, project, critic):
    team.set_up(SCRIPTED, critic, landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a a", "write bug x", "report done Adds a.", to="scripted", review="critic")
    lead.result(task_id)

    reviews = (team.sessions / "reviews").read_text()
    assert re.search(
        r"author's summary\s+```\s+Adds a\..*Summaries of earlier rounds\s+- Adds a\.", reviews, re.S
    )
    assert "`git status` shows those\ndeletions, but they are not part of the change" in reviews
    assert "because a reviewer agent has requested changes." in "".join(prompts(project, task_id)[1:])


def test_a_lead_cannot_replace_the_users_reviewer(team, critic):
    team.set_up(landing=LANDING, review={"command": critic["command"]})
    lead = team.lead()

    assert "has sh review every change" in lead.error(
        "delegate", text="A", worktree="change", review="scripted"
    )
    assert "Approved by" in lead.result(lead.change("write a a"))


def test_a_repair_goes_to_the_agent_that_wrote_the_change(team, project):
    blocks = [{**SCRIPTED, "name": name, "count": 1} for name in ("one", "two", "three")]
    team.set_up(*blocks, landing=LANDING)
    lead = team.lead()

    ids = [lead.change(f"write {name} x", "break broken") for name in "abc"]

    for task_id in ids:
        assert "done by" in lead.result(task_id)
        first, repair = project.store.code_change(task_id).rounds
        assert first.worker == repair.worker


def test_the_user_sees_the_diff_and_only_they_can_approve_it(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a hello", ask_user=True)

    text = lead.until(task_id, "waits for the user's answer")
    assert "> --- a; new file\n> @@ -0,0 +1 @@\n> +hello\n" in text
    assert "forbidden" in lead.call("answer", question_id=question_in(text), answer={"decision": "approve"})
    assert project.files() == ["README"]
    lead.kill()
    team.end_supervisor()

    project.run("answer", task_id, "approve", "-m", "Until May.")
    until(lambda: project.files() == ["README", "a"], 60)
    until(lambda: project.store.code_change(task_id).change.landed)
    found = project.store.code_change(task_id)
    lines = change_reports.of_landing(found, found.change.landed, Verdict(found.change.commit))
    assert "comment on their approval:\n> Until May." in "\n".join(lines)


def test_a_change_is_no_unread_result_until_it_has_ended(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a hello", ask_user=True)
    lead.until(task_id, "waits for the user's answer")
    lead.kill()

    assert "has not read" not in project.run("status")
    assert project.run("tasks", "unread", "--dismiss") == "No unread results.\n"

    project.run("answer", task_id, "approve")
    until(lambda: "has not read 1 result" in project.run("status"), 60)
    assert project.git("rev-parse", "main").strip() in project.run("tasks", "unread")


def test_a_step_waits_for_what_it_needs_to_land(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("write a a", "break broken")
    second = lead.change("sh cp a b", needs=[first])

    assert "waits for the tasks that come first" in lead.call("status", task_id=second)
    assert "set its review" in lead.error("delegate", text="Look", worktree="read", needs=[first])
    assert "without the changes of" in lead.error("delegate", text="Push", after=[first])
    assert 'Changed files (1): ["b"]' in lead.result(second)


@pytest.mark.parametrize("ending", ["failed", "was cancelled", "changed nothing"])
def test_the_sender_decides_about_a_step_whose_need_did_not_succeed(team, project, ending):
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("await go", *(["report gave_up No."] if ending == "failed" else []))
    needing = lead.change("write b b", needs=[first])
    later = lead.change("write c c", after=[first])
    if ending == "failed":
        project.store.define_queue("team-agents", max_attempts=1)
    if ending == "was cancelled":
        lead.call("cancel", task_id=first)
    (team.sessions / "go").touch()

    text = lead.until(needing, "has not started")
    assert f"which {ending}" in text
    assert "done by" not in lead.result(first)
    assert ("To try again, call tell" in lead.result(first)) == (ending == "failed")
    assert "done by" in lead.result(later)
    assert project.files() == ["README", "c"]

    lead.call("answer", question_id=question_in(text), answer="run")
    assert "done by" in lead.result(needing)


def test_a_chain_continues_after_its_first_task_has_moved_or_been_repaired(team, project):
    team.set_up({**SCRIPTED, "name": "one"}, {**SCRIPTED, "name": "two"}, landing=LANDING)
    lead = team.lead()
    first = lead.change("await never", to="one")
    second = lead.change("sh cp a b", needs=[first], to="one")
    third = lead.change("sh cp b c", needs=[second], to="one")
    lead.until(first, r"one#\w+ is working on it")

    assert "Moved" in lead.call("tell", task_id=third, text="say Moved.", to="two")
    lead.call("cancel", task_id=first)
    lead.until(second, "has not started")
    (team.sessions / "never").touch()
    assert "Moved" in lead.call("tell", task_id=first, text="write a a", to="two")

    assert "done by two" in lead.result(first)
    assert "done by two" in lead.result(third)
    assert project.files() == ["README", "a", "b", "c"]


def test_a_follow_up_that_changes_nothing_leaves_the_change_landed(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a a")
    first = commit_in(lead.result(task_id))

    lead.call("tell", task_id=task_id, text="report done Fine.")
    text = lead.result(task_id)

    assert "is still landed" in text
    assert f"which have landed: {first}." in text
    assert commit_in(lead.call("status", task_id=task_id)) == first


def test_a_message_after_the_landing_gives_a_further_commit_from_the_same_conversation(team, project, critic):
    team.set_up(SCRIPTED, critic, landing=LANDING)
    log = team.sessions / "log"
    lead = team.lead()
    task_id = lead.change(f"log {log}", "write a large", "report done Large.", to="scripted", review="critic")
    first = commit_in(lead.result(task_id))

    message = f"Make it smaller\nlog {log}\nwrite a small\nreport done Small."
    follow_up = continued_as(lead.call("tell", task_id=task_id, text=message))
    assert [each.task_id for each in project.store.sent_tasks().tasks] == [follow_up]
    text = lead.result(follow_up)

    assert subjects(project)[:2] == ["Make it smaller", "Change"]
    assert project.git("rev-parse", "main").startswith(commit_in(text))
    assert f"Earlier commits of this task, which have landed: {first}." in text
    assert "> Small." in text
    assert "Large." not in text
    assert len(set(log.read_text().splitlines())) == 1
    assert "Make it smaller" in (team.sessions / "reviews").read_text()
    assert "such as `Subject: " in "".join(prompts(project, follow_up))


@pytest.mark.parametrize("tool", ["tell", "cancel"])
def test_a_change_can_be_steered_during_its_check(team, project, tool):
    team.set_up(
        landing={**LANDING, "check": f"while test -e a; do touch {team.sessions}/slow; sleep 1; done"}
    )
    lead = team.lead()
    task_id = lead.change("write a a", "write b b")
    until((team.sessions / "slow").exists, 60)
    assert re.search(r"has not landed.*\nNow:\n> running while", lead.until(task_id, "running while"))

    lead.call(tool, task_id=task_id, **({"text": "sh rm a"} if tool == "tell" else {}))
    text = lead.result(task_id)

    if tool == "tell":
        assert (project.files(), subjects(project)[0]) == (["README", "b"], "Change")
    else:
        branch = re.search(r"It is on the branch (\S+):", text)[1]
        assert (project.files(), project.files(branch)) == (["README"], ["README", "a", "b"])


def test_a_landing_continues_after_its_worker_is_killed(team, project):
    go = team.sessions / "go"
    team.set_up(landing={**LANDING, "check": f"until test -e {go}; do sleep 0.1; done", "preflight": "skip"})
    lead = team.lead()
    task_id = lead.change("write a a")
    lead.until(task_id, "running until")

    (lander,) = (each for each in team.supervisor().children() if each.cmdline()[-1:] == ["land"])
    attempts = project.store.task(task_id).attempts
    lander.kill()
    until(lambda: project.store.task(task_id).attempts > attempts, 60)
    go.touch()

    assert "done by" in lead.result(task_id)
    assert subjects(project).count("Change") == 1


def test_a_spent_budget_stops_a_review_and_tells_the_lead(team, project, critic):
    team.set_up(SCRIPTED, critic, landing=LANDING, budgets={"team-agents": {"day_usd": 0.2}})
    lead = team.lead()
    task_id = lead.change("write a a", "report done Added.", to="scripted", review="critic")

    text = lead.until(task_id, "Its review or merge cannot start.*May the agents")
    project.run("answer", question_in(text), "allow")

    assert "Approved by" in lead.result(task_id)


def test_beside_a_team_a_change_still_lands_in_its_leads_branch(team, project):
    team.set_up(landing=LANDING)
    with project.start("up") as up:
        until(lambda: (running := team.records.running()) and running.obstacles, 60)
        project.git("switch", "--quiet", "-c", "feature")
        lead = team.lead()
        assert "landed in feature" in lead.result(lead.change("write a a"))
        up.terminate()

    assert (project.files("main"), project.files("feature")) == (["README"], ["README", "a"])
    assert project.store.code_changes(unfinished=True).changes == []
