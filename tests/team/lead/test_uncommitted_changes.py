"""A change continues the user's uncommitted work, and is applied to their files without a commit."""

import re
import subprocess

import pytest

from tests.support.team.started_team import question_id, users_files
from tests.support.waiting import until

LINES = "one\n\n\n\ntwo\n\n\n\nthree"
CHECK = """
echo run >> $SCRIPTED_SESSIONS/checks
while test -e slow && test -e $SCRIPTED_SESSIONS/hold; do touch $SCRIPTED_SESSIONS/checking; sleep 0.05; done
! grep -qs TODO parser.py
"""


@pytest.fixture
def lead(team, project):
    project.commit("notes", LINES)
    project.commit(".gitignore", "local.ini")
    project.commit("check.sh", CHECK)
    team.set_up(landing={"check": "sh check.sh", "strategy": "merge", "gates": True})
    return team.lead()


def text_of(project, name):
    return (project.path / name).read_text().strip()


def undo(report):
    subprocess.run(re.search(r"To undo it: (.*)", report)[1], shell=True, check=True, cwd="/")


def checkout_of(project):
    files = users_files(project.path)
    return {name: content for name, content in files.items() if not name.startswith(".git/objects/")}


def hold_check(team, lead, *steps):
    """Delegate a change, and return its id once its check has begun."""
    (team.sessions / "hold").touch()
    task = lead.change("write slow slow", *steps, uncommitted=True)
    until((team.sessions / "checking").exists, 120)
    return task


def test_the_agent_finishes_a_stub_and_one_command_undoes_that(lead, project):
    project.write("parser.py", "TODO = 1")
    project.write("notes", "staged")
    project.git("add", "notes")
    project.write("notes", "staged\nunstaged")
    before = checkout_of(project)
    response = lead.error("delegate", text="Finish parser.py.", worktree="change")
    assert re.search(r"would lack:\n> parser.py.*uncommitted true", response, re.DOTALL)

    steps = ("sh sed -i s/TODO/DONE/ parser.py; echo agent >> notes; rm README; printf '\\0\\1' > data",)
    report = lead.result(lead.change(*steps, title="Finish parser.py.", uncommitted=True))

    assert "applied to the user's files, uncommitted" in report
    assert "It passed the check" in report
    assert 'Changed files (4): ["README","data","notes","parser.py"]' in report
    assert (text_of(project, "parser.py"), text_of(project, "notes")) == (
        "DONE = 1",
        "staged\nunstaged\nagent",
    )
    after = checkout_of(project)
    changed = {name for name in before | after if before.get(name) != after.get(name)}
    assert changed == {"README", "data", "notes", "parser.py"}
    assert "In your files, uncommitted" in project.run("show", report.split()[0])
    undo(report)
    assert checkout_of(project) == before
    undone = lead.result(report.split()[0])
    assert ("It is no longer in the user's files" in undone, "To undo it" in undone) == (True, False)
    status = project.run("status")
    assert ("is not there" in status, "In your files" in status) == (True, False), status


@pytest.mark.costly
@pytest.mark.parametrize("command", ["merge", "rebase"])
def test_the_users_conflict_is_resolved_or_refused_before_an_agent_runs(lead, project, command):
    project.git("commit", "--quiet", "--all", "-m", "Finish the edits")  # git merges only in a clean checkout
    project.user.record()
    project.git("switch", "--quiet", "-c", "other")
    project.commit("notes", "theirs")
    project.git("switch", "--quiet", "main")
    project.commit("notes", "ours")
    with pytest.raises(subprocess.CalledProcessError):
        project.git(command, "other")

    if command == "merge":
        assert "applied to the user's files" in lead.result(lead.change("write notes both", uncommitted=True))
        assert text_of(project, "notes") == "both"
        project.git("commit", "--quiet", "--all", "--no-edit")
        assert project.git("rev-parse", "main^2") == project.git("rev-parse", "other")
    else:
        refusal = lead.error("delegate", text="Resolve it", worktree="change", uncommitted=True)
        assert re.search("no agent was started: .*rebase", refusal), refusal
        assert project.store.code_changes().changes == []
        project.git("rebase", "--abort")


@pytest.mark.costly
def test_stripped_content_is_replaced_only_with_consent_and_comes_back(team, lead, project):
    project.git("config", "filter.strip.clean", "sed /^output/d")
    project.commit(".gitattributes", "notebook filter=strip")
    project.commit("notebook", "code\noutput: 42")
    team.shorten_waits(0.2)
    task = lead.change("sh echo more >> notebook", uncommitted=True)

    status = lead.until(task, "what git does not see in notebook")
    assert text_of(project, "notebook") == "code\noutput: 42"
    project.run("answer", question_id(status), "replace")
    report = lead.result(task)

    assert text_of(project, "notebook") == "code\nmore"
    undo(report)
    assert text_of(project, "notebook") == "code\noutput: 42"


@pytest.mark.costly
def test_follow_ups_and_dependents_continue_in_the_files(lead, project):
    first = lead.change("write a a", uncommitted=True)
    second = lead.change("sh cp a b", needs=[first])
    assert "uncommitted files" in lead.error(
        "delegate", text="C", worktree="change", needs=[first], branch="c"
    )
    lead.result(second)
    lead.call("tell", task_id=first, text="More\nsh cp b c")
    report = lead.result(first)

    assert project.status() == ["?? a", "?? b", "?? c", "?? swarm.toml"]
    assert "Earlier rounds were applied too" in report
    undo(report)
    assert project.status() == ["?? a", "?? b", "?? swarm.toml"]


@pytest.mark.costly
def test_edits_during_the_check_are_merged_and_checked_again(team, lead, project):
    task = hold_check(team, lead, "sh sed -i s/one/agent/ notes")
    project.commit("notes", LINES.replace("two", "committed"))
    project.write("notes", LINES.replace("two", "committed").replace("three", "user"))
    checks = (team.sessions / "checks").read_text().count("run")
    (team.sessions / "hold").unlink()
    lead.result(task)

    assert text_of(project, "notes").split() == ["agent", "committed", "user"]
    assert (team.sessions / "checks").read_text().count("run") == checks + 1


@pytest.mark.costly
def test_edits_of_other_files_outdate_no_check(team, lead, project):
    task = hold_check(team, lead)
    project.write("notes", "user")
    checks = (team.sessions / "checks").read_text()
    (team.sessions / "hold").unlink()
    lead.result(task)

    assert (text_of(project, "notes"), (team.sessions / "checks").read_text()) == ("user", checks)


@pytest.mark.costly
def test_a_conflict_goes_back_to_the_author(team, lead, project):
    resolve = "fix sh grep -q '<<<<<<<' notes && touch $SCRIPTED_SESSIONS/repairing"
    steps = (
        "sh grep -q user notes || sed -i s/one/agent/ notes",
        resolve,
        "fix await go",
        "fix write notes both",
    )
    task = hold_check(team, lead, *steps)
    project.write("notes", LINES.replace("one", "user"))
    (team.sessions / "hold").unlink()

    until((team.sessions / "repairing").exists, 120)
    assert (text_of(project, "notes").split()[0], (project.path / "slow").exists()) == ("user", False)
    (team.sessions / "go").touch()
    lead.result(task)
    assert text_of(project, "notes") == "both"


@pytest.mark.costly
def test_failing_work_never_reaches_the_files(lead, project):
    project.write("parser.py", "draft")
    report = lead.result(lead.change("write parser.py TODO", "fix write parser.py fixed", uncommitted=True))

    assert text_of(project, "parser.py") == "fixed"
    undo(report)
    assert text_of(project, "parser.py") == "draft"


@pytest.mark.costly
def test_a_file_that_the_agent_did_not_get_is_never_overwritten(team, lead, project):
    secret = "token = 'ghp_" + "aB3dE6gH9jK2mN5pQ8sT1vW4yZ7bC0eF3hI6'"
    project.write("notes", secret)
    team.shorten_waits(0.2)
    response = lead.call("delegate", text="Edit\nwrite notes agent", worktree="change", uncommitted=True)
    assert "notes (may contain a secret)" in response
    task = re.search(r"Delegated as (\S+)\.", response)[1]

    lead.until(task, "would overwrite notes, whose content the agent did not get")
    assert text_of(project, "notes") == secret


@pytest.mark.costly
def test_the_files_of_another_branch_get_nothing_until_the_lead_moves_the_task(team, lead, project):
    task = lead.change("sh touch $SCRIPTED_SESSIONS/started", "await go", "write a a", uncommitted=True)
    until((team.sessions / "started").exists, 120)
    project.git("switch", "--quiet", "-c", "other")
    (team.sessions / "go").touch()

    lead.until(task, "on main, which is not checked out")
    assert not (project.path / "a").exists()
    lead.call("tell", task_id=task, text="Continue here\nwrite b b")
    lead.result(task)
    assert project.status() == ["?? a", "?? b", "?? swarm.toml"]


@pytest.mark.costly
def test_only_named_files_with_edits_stop_an_ordinary_change(lead, project):
    project.write("src/deep/parser.py", "draft")

    for text in ("Fix `parser.py`", "See deep/parser.py:12", "Fix ./src/deep/parser.py."):
        assert "would lack" in lead.error("delegate", text=text, worktree="change", branch="new")
    assert "new" not in project.branches()
    assert "landed in main" in lead.result(lead.change("write a a", title="Add a parser to my_parser.py"))
    assert "landed in main" in lead.result(lead.change("write b b", title="Not parser.py", uncommitted=False))


@pytest.mark.costly
def test_a_dependent_follows_the_files_to_a_new_branch_and_waits_where_they_are_missing(lead, project):
    project.write("parser.py", "draft")
    first = lead.change("write parser.py done", uncommitted=True)
    report = lead.result(first)
    project.git("switch", "--quiet", "-c", "feature")

    assert "uncommitted" in lead.result(lead.change("sh cp parser* copy", needs=[first]))
    lead.until(lead.change("write b b", needs=[first], uncommitted=False, branch="pr"), "pr lacks the work")
    undo(report)
    lead.until(lead.change("write c c", needs=[first]), r"feature \(uncommitted\) lacks the work")

    project.commit("parser.py", "done, and edited")
    assert "landed in feature" in lead.result(lead.change("write d d", needs=[first], uncommitted=False))


@pytest.mark.costly
def test_a_lead_in_another_worktree_continues_the_same_files(team, lead, project, tmp_path):
    task = lead.change("write a a", uncommitted=True)
    lead.result(task)
    assert "tessera try" in project.run("take-over", task, code=1)
    project.git("worktree", "add", "--quiet", "-b", "side", str(tmp_path / "side"))
    lead.kill()
    other = team.lead(tmp_path / "side")

    until(lambda: "Sent" in other.call("tell", task_id=task, text="More\nsh cp a b"))
    other.result(task)

    assert [(each / "b").exists() for each in (project.path, tmp_path / "side")] == [True, False]
