"""A change lands on a branch that Tessera creates, and the user's checkout stays as it is."""

import re

import pytest

from tests.support.team.agent_dialogue import prompts
from tests.support.team.landings import RecordedCheck
from tests.support.team.small_suite import TESTS, UNITTEST
from tests.support.team.started_team import ASKS, users_files
from tests.support.waiting import until

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}

pytestmark = pytest.mark.costly


def checkout_of(project):
    files = users_files(project.path)
    return project.git("rev-parse", "main"), {
        name: content for name, content in files.items() if not re.match(r"\.git/(refs|objects)/", name)
    }


def branch_in(report):
    return re.search(r"landed in (\S+) as commit", report)[1]


@pytest.mark.parametrize("strategy", ["squash", None])
def test_changes_and_follow_ups_build_one_branch_with_a_pull_request(team, project, strategy):
    team.set_up(landing={"check": "test ! -e broken", **({"strategy": strategy} if strategy else {})})
    project.write("README", "edited")
    before = checkout_of(project)
    lead = team.lead()

    first = lead.change("write a a", "report done Adds a.", title="Add export", branch="feature/export")
    second = lead.change("sh cp a b", "report done Copies a.", title="Copy it", needs=[first])
    report = lead.result(second)
    assert branch_in(report) == "feature/export"
    draft = report.partition("pull request into main")[2]
    assert re.search(r"> Title: Add export\n.*Adds a\..*\*\*Copy it\*\*.*Copies a\.", draft, re.DOTALL)
    assert "Task:" not in draft
    lead.call("tell", task_id=first, text="More\nwrite c c")
    lead.result(first)
    lead.result(lead.change("write d d", branch="feature/export"))

    assert project.files("feature/export") == ["README", "a", "b", "c", "d"]
    assert checkout_of(project) == before


def test_a_branch_is_stacked_on_the_one_that_it_needs(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("await go", "write a a", title="Add a", branch="one")
    other = lead.change("write x x", branch="other")
    second = lead.change("sh cp a b", title="Add b", branch="two", needs=[first])
    assert "different branches" in lead.error("delegate", text="C", worktree="change", needs=[first, other])
    (team.sessions / "go").touch()

    assert re.search(r"pull request into one,.*> Title: Add b", lead.result(second), re.DOTALL)
    assert (project.files("one"), project.files("two")) == (["README", "a"], ["README", "a", "b"])


def test_only_a_new_branch_or_one_of_tesseras_is_accepted(team, project):
    team.set_up(landing=LANDING)
    project.git("branch", "release")
    project.git("update-ref", "refs/remotes/origin/develop", "main")
    lead = team.lead()
    branches = project.branches()

    def refusal(name):
        return lead.error("delegate", text="Add a", worktree="change", branch=name)

    assert "release exists, and Tessera has not created it" in refusal("release")
    assert "origin/develop exists" in refusal("develop")
    assert "git cannot create release/1" in refusal("release/1")
    for name in ("a b", "-f", "HEAD", "tessera", "tessera/x", "a..b", "@{-1}", "refs/heads/x", "a~1", "a\nb"):
        assert refusal(name).endswith("cannot be the name of a branch Choose another name.")
    assert "apply only to a change" in lead.error("delegate", text="Look", worktree="read", branch="new")
    assert "not exist" in lead.error("delegate", text="A", worktree="change", branch="new", needs=["typo"])
    assert project.branches() == branches

    project.git("switch", "--quiet", "--detach")
    assert branch_in(lead.result(lead.change("write a a", branch="new"))) == "new"
    project.git("branch", "--move", "new", "renamed")
    assert branch_in(lead.result(lead.change("write b b", branch="renamed"))) == "renamed"


def test_the_setting_gives_each_change_a_branch(team, project):
    team.set_up(landing=LANDING)
    assert "each committed to a new branch" in project.run("team", "--yes", "--branch-per-change")
    main = project.git("rev-parse", "main")
    lead = team.lead()

    first = lead.change("await go", "write a a", title="Añadir CSV export")
    assert lead.change("await go", "write a a", title="Añadir CSV export") == first
    second = lead.change("write b b", title="Añadir CSV export")
    (team.sessions / "go").touch()
    one, two = (branch_in(lead.result(each)) for each in (first, second))
    assert re.fullmatch(r"anadir-csv-export-\w{6}", one)
    assert (project.files(one), project.files(two)) == (["README", "a"], ["README", "b"])

    project.git("branch", "--delete", "--force", two)  # as after its pull request
    lead.call("tell", task_id=second, text="More\nwrite c c")
    assert branch_in(lead.result(second)).startswith("more-")
    assert project.git("rev-parse", "main") == main

    assert branch_in(lead.result(lead.change("write d d", branch="main"))) == "main"
    project.git("switch", "--quiet", one)
    assert branch_in(lead.result(lead.change("write e e"))) == one
    assert (project.path / "e").exists()


def test_branches_from_a_red_base_land_in_turns(team, project, tmp_path):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    check = RecordedCheck(tmp_path, UNITTEST)
    team.set_up(landing={"check": f"{check.command} && true"})
    project.run("team", "--accept-failures")
    project.commit("later", "text")
    lead = team.lead()

    tasks = [lead.change(f"write {name} text", title=f"Add {name}", branch=name) for name in ("one", "two")]

    assert [branch_in(lead.result(each)) for each in tasks] == ["one", "two"]
    checked = re.findall(r"checking: (?:Add )?(\w+).*: running the check", team.records.log.read_text())
    # The base is checked under a branch's name, and again if the second change was submitted after that.
    first, second = dict.fromkeys(checked)
    assert checked in ([first, first, second], [first, first, second, second])
    assert check.runs == 1 + len(checked)  # and the verification


def test_an_unlanded_change_moves_to_another_branch(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    export = lead.change("write a a", branch="export")
    flag = lead.change("write b b", branch="flag", ask_user=True)
    lead.result(export)
    lead.until(flag, ASKS)
    assert "only an unlanded change" in lead.error("tell", task_id=export, text="Move", branch="flag")

    assert "its own branch export" in lead.call(
        "tell", task_id=flag, text="report no_change I cannot move it.", branch="export"
    )

    commit = re.search(r", commit (\w+)\)", lead.until(flag, ASKS))[1]
    project.run("answer", flag, "approve", "--commit", commit)
    assert branch_in(lead.result(flag)) == "export"
    assert "cannot move" not in project.git("log", "export")
    assert "The branch next stays too" in lead.call("cancel", task_id=lead.change("think", branch="next"))
    assert (project.files("export"), project.files("flag")) == (["README", "a", "b"], ["README"])


def test_a_correction_can_change_the_pull_requests_title(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task = lead.change(
        "sh touch $SCRIPTED_SESSIONS/started", "await go", title="Add --hello", branch="flag", ask_user=True
    )
    until((team.sessions / "started").exists, 120)

    lead.call("tell", task_id=task, text="write a a\nreport done Subject: Add --greet")
    (team.sessions / "go").touch()

    question = lead.until(task, ASKS).partition(ASKS)[2]
    assert ("Add --greet" in question, "--hello" in question, "Subject" in question) == (True, False, False)
    project.run("answer", task, "approve")
    assert "> Title: Add --greet" in lead.result(task)
    assert "Subject: NEW TITLE" in prompts(project, task)[-1]


def test_a_merge_of_the_base_leaves_a_mergeable_branch_with_only_its_own_files(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    lead.result(lead.change("write shared mine", branch="one"))
    project.commit("shared", "theirs")
    project.commit("others", "theirs")

    merge = lead.change(
        "sh git merge main; true", "write shared both", "say Merged.\x1b]0;x\x07", branch="one"
    )

    result = lead.result(merge)
    assert ("landed in one" in result, "> Merged.\\x1b]0;x\\x07" in result, "\x1b" in result) == (
        True,
        True,
        False,
    )
    assert project.git("rev-parse", "one^2") == project.git("rev-parse", "main")
    lead.call("tell", task_id=merge, text="More\nwrite more mine")
    assert "landed in one" in lead.result(merge)
    assert project.git("diff", "--name-only", "main...one").split() == ["more", "shared"]
    assert project.git("rev-list", "--count", "main..one") == "3"
