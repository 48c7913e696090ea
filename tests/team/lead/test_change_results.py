"""What a lead hears of a change matches git, whatever the user does to the branch afterwards."""

import re
from contextlib import closing

import pytest

import tessera
from tessera.core.locations.repository_store import recorded
from tests.server.pages.ui_client import UiClient
from tests.server.running import serving
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}


@pytest.fixture
def lead(team):
    team.set_up(landing=LANDING)
    return team.lead()


def allow(lead, blocked):
    question_id = re.search(r"question_id (\S+)\.", blocked)[1]
    lead.call("answer", question_id=question_id, answer="run")


def test_a_step_waits_while_its_earlier_change_is_reset_away(lead, project):
    first = lead.change("write a a", title="Add a")
    lead.result(first)
    landed = project.git("rev-parse", "HEAD")
    project.git("reset", "--quiet", "--hard", "HEAD^")

    gone = f"landed in main as {landed[:8]}, which main does not contain"
    assert f"It is no longer in main. It {gone}" in lead.result(first)
    assert re.search(r"not in branch +Add a", project.run("tasks", "show", first))
    second = lead.change("write b b", needs=[first])
    assert gone in lead.until(second, 'lacks the work of "Add a"')
    assert "has landed" in lead.result(lead.change("write c c", after=[first]))
    assert project.files() == ["README", "c"]

    project.git("cherry-pick", landed)
    project.git("commit", "--quiet", "--amend", "-m", "Other words")
    assert f"has landed in main as commit {project.git('rev-parse', 'HEAD')[:8]}" in lead.result(first)
    assert "has landed" in lead.result(second)
    assert project.files() == ["README", "a", "b", "c"]


def test_status_judges_a_change_by_its_own_branch(lead, project):
    project.git("branch", "other")
    lead.result(lead.change("write a a", title="Add a"))
    lost = lead.change("write b b", title="Add b")
    lead.result(lost)
    project.git("reset", "--quiet", "--keep", "HEAD^")
    project.git("switch", "--quiet", "other")

    status = project.run("status")
    assert re.search(
        r"Landed in main \(1\)\n.*Add a\n.*No test shows.*\n\nNot in main \(1\)\n  Add b", status
    ), status

    project.run("retry", lost, "-m", "Again.\n> write b b")
    until(lambda: "Landed in main (2)" in project.run("status"))
    status = project.run("status")
    assert "Not in main" not in status
    assert "2 landed, 1 not in branch" in status  # the job lists the lost change and its follow-up


def test_the_web_ui_shows_where_landed_work_is(lead, team, project, tmp_path, monkeypatch):
    monkeypatch.chdir(project.path)
    task_id = lead.change("write requirements.txt tide")
    lead.result(task_id)
    url = recorded(team.records.repository)
    with tessera.open(url) as store:
        key = store.issue_key(name="admin", scopes=["admin", "store"]).key
    paths = (f"/admin/team/tasks/{task_id}", f"/admin/tasks/{task_id}/workflow", "/admin/team")
    with serving(tmp_path, "--store", url) as service, closing(UiClient(service)) as ui:
        ui.sign_in(key, "/admin")
        project.git("commit", "--quiet", "--amend", "--only", "-m", "Other words")
        card, job, board = (ui.get(path).text for path in paths)
        assert [project.git("rev-parse", "HEAD")[:12] in text for text in (card, job)] == [True, True]
        assert "requirements.txt" in card.partition("Dependencies")[2]
        assert "Not in branch" not in card + job + board

        project.git("reset", "--quiet", "--hard", "HEAD^")
        for text in (ui.get(path).text for path in (*paths, f"{paths[1]}?stage=missing")):
            assert "Not in branch" in text
            assert "which main does not contain" in text


def test_a_step_whose_earlier_change_is_reverted_meanwhile_lands_once_allowed(lead, team, project):
    first = lead.change("write a a")
    second = lead.change(f"write {team.sessions}/started yes", "await go", "write b b", needs=[first])
    until((team.sessions / "started").exists)
    project.git("reset", "--quiet")
    project.git("revert", "--no-edit", "HEAD")
    (team.sessions / "go").touch()

    blocked = lead.until(second, "was reverted by")
    assert project.files() == ["README"]
    allow(lead, blocked)
    assert "has landed" in lead.result(second)
    assert project.files() == ["README", "b"]


def test_a_renamed_branch_is_followed(lead, team, project):
    """Another branch takes over its name, and gets only the changes that are delegated there."""
    project.git("switch", "--quiet", "-c", "wip")
    first = lead.change("await go", "write a a")
    project.git("branch", "--move", "feature/cove")
    second = lead.change("write b b", needs=[first])
    project.git("switch", "--quiet", "-c", "wip")
    third = lead.change("write c c")
    (team.sessions / "go").touch()

    assert "landed in feature/cove" in lead.result(second)
    assert "landed in wip" in lead.result(third)
    assert (project.files("feature/cove"), project.files("wip")) == (["README", "a", "b"], ["README", "c"])
    project.git("branch", "--move", "feature/cove", "cove")
    assert "landed in cove" in lead.result(first)


def test_a_rename_during_the_check_needs_no_attention(team, project):
    team.set_up(
        landing={"check": f"git -C {project.path} branch --move main trunk || true", "preflight": "skip"}
    )
    lead = team.lead()

    assert "landed in trunk" in lead.result(lead.change("write a a"))
    project.user.record()
    assert "no longer exists" not in team.records.log.read_text()


def test_a_change_whose_branch_is_deleted_moves_with_tell(lead, team, project):
    project.git("switch", "--quiet", "-c", "wip")
    project.commit("draft", "text")
    task_id = lead.change(f"write {team.sessions}/started yes", "await go", "write a a")
    until((team.sessions / "started").exists)
    project.git("switch", "--quiet", "main")
    project.git("branch", "-D", "wip")
    (team.sessions / "go").touch()

    assert "with `tell`" in lead.until(task_id, "wip no longer exists")
    assert "to the branch main" in lead.call("tell", task_id=task_id, text="Land it here\nwrite b b")
    assert "landed in main" in lead.result(task_id)
    assert project.files() == ["README", "a", "b"]


def test_ignored_source_goes_back_to_its_author_once(lead, project):
    project.commit("page.js", "")
    project.commit(".gitignore", "lib/\nnotes.txt")
    write = "sh mkdir lib; echo 1 > lib/stops.js; echo \"import './lib/stops'\" > page.js; echo 1 > notes.txt"
    result = lead.result(lead.change(write, "report done", "stop Done.", "sh git add -f lib", "prompt"))

    assert project.files() == [".gitignore", "README", "lib/stops.js", "page.js"]
    assert re.search(r"Warnings.*\n.*are discarded: notes.txt\n", result + "\n")

    assert "are discarded: lib/other.js" in lead.result(lead.change("write lib/other.js 1", "write a a"))


def test_the_next_agent_hears_of_the_ignored_source_that_a_crash_has_lost(lead, project):
    project.commit(".gitignore", "lib/")
    write = 'sh [ "$TESSERA_ATTEMPT" != 1 ] || { mkdir lib; echo 1 | tee page.js > lib/stops.js; git add .; }'
    result = lead.result(lead.change(write, "crash 1", "prompt", "write a a"))

    assert "Write them again if it needs them: lib/stops.js" in result


def test_untracking_a_file_is_a_deletion_without_a_warning(lead, project):
    project.commit("local.ini", "text")
    result = lead.result(lead.change("sh git rm -q --cached local.ini; echo local.ini > .gitignore"))

    assert project.files() == [".gitignore", "README"]
    assert "Warnings" not in result
    assert (project.path / "local.ini").read_text() == "text\n"


@pytest.mark.parametrize(("command", "stays"), [("git rm -q --cached", True), ("git rm -q", False)])
def test_a_file_that_was_ignored_already_is_deleted_only_if_the_agent_deleted_it(
    lead, project, command, stays
):
    project.commit("lib/old.js", "text")
    project.commit(".gitignore", "lib/")
    lead.result(lead.change(f"sh {command} lib/old.js"))

    assert (project.files(), (project.path / "lib/old.js").exists()) == ([".gitignore", "README"], stays)


def test_the_result_names_changed_dependencies_and_work_left_elsewhere(lead, project):
    project.commit("package.json", '{"dependencies": {}}')
    renamed = lead.change('write package.json {"name": "cove", "dependencies": {}}')
    assert "dependencies" not in lead.result(renamed)

    stash = "sh echo 2 > README; git stash"
    result = lead.result(lead.change(stash, 'write package.json {"dependencies": {"tide": "1"}}'))
    assert 'It changes dependencies, in ["package.json"]' in result
    assert "the work that the agent left in the stash" in result


def test_only_the_users_branch_is_left_after_a_landing(lead, team, project):
    task_id = lead.change("sh echo $$ > draft", "crash 1", "crash 2", "await go", "write a a")
    until(lambda: len(project.git("branch", "--list", "tessera/*").split()) == 2)
    kept = f"tessera/{task_id}/1"
    project.git("branch", "--force", kept, project.git("commit-tree", "-p", kept, "-m", "Mine", f"{kept}:"))
    (team.sessions / "go").touch()

    assert "has landed" in lead.result(task_id)
    assert project.git("branch", "--list", "tessera/*").split() == [kept]
