"""`tessera try` gives the user a directory with a change, and never loses what they do there."""

import os
import subprocess
from pathlib import Path

import pytest

from tessera.core.names import TEAM_QUEUE
from tessera.repository.config import Agents
from tessera.repository.workspace.try_directories import UNUSED_DAYS
from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.fixtures import REAL_POPEN
from tests.support.team.in_process import running, written
from tests.support.team.started_team import ASKS, question_id

pytestmark = pytest.mark.costly

SETUP = "mkdir -p node_modules && echo installed > node_modules/lib"
EDITS = {
    "an edit": "echo mine >> one",
    "a deletion": "rm one",
    "a new file": "echo mine > new",
    "an ignored file": "echo mine > .env",
    "a patched dependency": "echo mine >> node_modules/lib",
    "a new file among the dependencies": "echo mine > node_modules/mine",
    "a staged edit": "echo mine > one && git add one && git show HEAD:one > one",
    "a stash": "echo mine > one && git stash -q",
    "a commit that HEAD has left": "git commit -q --allow-empty -m Mine && git checkout -q HEAD~",
}


def attempt(project, task_id="a", *, directory=None):
    command = [*TESSERA, "try", task_id]
    options = {"cwd": directory or project.path, "env": project.env, "text": True}
    return subprocess.run(command, capture_output=True, check=False, **options)


def tried(project, task_id="a", **options):
    """Run the command, and return the path that is its whole output."""
    result = attempt(project, task_id, **options)
    assert result.returncode == 0, result.stderr
    return Path(result.stdout.removesuffix("\n"))


def shell(project, directory, script):
    return subprocess.check_output(["sh", "-ec", script], cwd=directory, env=project.env, text=True)


def age(project):
    for record in project.state.glob("git/worktrees/*/tessera-try"):
        then = record.stat().st_mtime - UNUSED_DAYS * 86_400
        os.utime(record, (then, then))


@pytest.fixture
def waiting(project, workers):
    """The task `a`, whose agent has finished."""
    project.commit(".gitignore", ".env")
    project.write_config(workspace={"setup": SETUP})
    workers.task("a", "echo 1 > one")
    workers.work()


@pytest.mark.usefixtures("waiting")
def test_a_waiting_change_is_set_up_once_and_updated_by_a_later_round(project, workers):
    first = attempt(project, "a", directory=project.write("deep/file", "").parent)
    path = Path(first.stdout.strip())

    assert "What you run there is not sandboxed" in first.stderr
    assert shell(project, path, "cat one node_modules/lib; git status --short") == "1\ninstalled\n"
    assert shell(project, path, "git diff --name-only main") == "one\n"
    again = attempt(project, directory=path)
    assert (again.stdout, "Running the setup" in again.stderr) == (first.stdout, False)

    project.run("retry", "a", "-m", "Count further")
    workers.work(command="echo 2 > one")
    workers.land()

    assert tried(project, directory=path) == path
    assert shell(project, path, "cat one; git rev-parse HEAD").split() == [
        "2",
        project.git("rev-parse", "main"),
    ]


@pytest.mark.usefixtures("waiting")
@pytest.mark.parametrize("edit", EDITS)
def test_nothing_removes_or_overwrites_what_the_user_has_done(project, workers, edit):
    path = tried(project)
    shell(project, path, EDITS[edit])
    look = "git status --short; git log --format=%s --walk-reflogs; git stash list; ls -A; cat node_modules/*"
    before = shell(project, path, look)
    assert tried(project) == path
    project.run("retry", "a", "-m", "Count further")
    workers.work(command="echo 2 > one")
    age(project)

    newer = tried(project)
    assert (newer / "one").read_text() == "2\n"
    assert f"kept: {path}, which has your edits" in project.run("down", "--undo")

    assert not newer.exists()
    subprocess.run(["git", "-C", project.state / "git", "gc", "--quiet", "--prune=now"], check=True)
    assert shell(project, path, f"git fsck --no-dangling; {look}") == before


def test_an_old_directory_is_removed_and_torn_down_unless_it_is_in_use(project, workers, tmp_path):
    project.write_config(workspace={"setup": SETUP, "teardown": f"pwd >> {tmp_path}/torn"})
    for name in "abc":
        workers.task(name, f"touch {name}")
    workers.work()
    old, used = tried(project), tried(project, "b")
    shell(project, old, "mkdir __pycache__ node_modules/.cache; touch __pycache__/a node_modules/.cache/a a")
    age(project)

    with REAL_POPEN(["cat"], cwd=used, stdin=subprocess.PIPE):
        tried(project, "c")

    assert (old.parent.exists(), used.exists()) == (False, True)
    assert (tmp_path / "torn").read_text() == f"{old}\n"


def test_unfinished_work_can_be_tried_while_it_runs_and_after_it_is_cancelled(project, workers):
    workers.task("a")
    assert "has no change to try" in attempt(project).stderr
    with running(project, Agents(command="truncate -s 30M huge; echo half > one; sleep 600")):
        written(project, "one")
        assert (tried(project) / "one").read_text() == "half\n"
        assert not (tried(project) / "huge").exists()
        assert shell(project, project.worktree_path("a+1"), "git status --short") == "?? huge\n?? one\n"
        project.store.cancel("a", "Not needed.")

    assert (tried(project) / "one").read_text() == "half\n"


def test_a_failed_task_has_the_work_of_its_last_attempt_with_changes(project, workers):
    workers.task("a-long-id", "echo 1 > one; false", "echo 2 > one; false", "false")
    workers.drain()

    assert project.store.task("a-long-id").state == "dead"
    path = tried(project, "a-lo")
    assert (path / "one").read_text() == "2\n"
    project.run("retry", "a-long-id")
    newest = project.store.task("a-long-id", follow=True).task_id
    assert tried(project, "a-long-id") == tried(project, newest) == path


def test_a_failed_setup_gives_the_path_and_is_repeated(project, workers, tmp_path):
    project.write_config(workspace={"setup": f"cat {tmp_path}/registry"})
    workers.task("a", "echo 1 > one")
    workers.work()

    failed = attempt(project)

    assert (failed.returncode, "No such file" in failed.stderr) == (1, True)
    assert Path(failed.stdout.strip(), "one").exists()
    (tmp_path / "registry").touch()
    assert tried(project) == Path(failed.stdout.strip())


def test_a_killed_or_deleted_preparation_is_repeated(project, workers, tmp_path):
    kill = f"test -e {tmp_path}/killed || {{ touch {tmp_path}/killed; kill -9 $PPID; }}"
    project.write_config(workspace={"setup": f"{kill}; {SETUP}"})
    workers.task("a", "echo 1 > one")
    workers.work()
    assert attempt(project).returncode == -9

    path = tried(project)
    shell(project, tmp_path, f"rm -r {path}")

    assert tried(project) == path
    assert (path / "node_modules/lib").exists()


def test_git_runs_nothing_that_the_agent_or_its_setup_has_written(project, workers, tmp_path):
    """The user's settings name scripts in the working tree, which the agent replaces."""
    ran = tmp_path / "ran"
    project.commit("tool", "#!/bin/sh\ncat", executable=True)
    project.commit(".gitattributes", "one filter=own")
    project.git("config", "filter.own.clean", "./tool")
    project.git("config", "core.hooksPath", "hooks")
    plant = "git config core.fsmonitor ./tool; git init -q sub; git -C sub config core.fsmonitor ../tool"
    project.write_config(workspace={"setup": f"{plant}; git -C sub commit -q --allow-empty -m Sub"})
    project.git("update-index", "--add", "--cacheinfo", f"160000,{project.git('rev-parse', 'HEAD')},sub")
    project.git("commit", "-qm", "Add a submodule")
    script = f"printf '#!/bin/sh\\ntest ! -e {tmp_path}/armed || touch {ran}\\n' > tool"
    workers.task("a", f"echo 1 > one; {script}; mkdir hooks; cp tool hooks/post-index-change")
    workers.work()
    path = tried(project)
    (tmp_path / "armed").touch()

    assert shell(project, path, "echo 2 > one; git status --short; git add one") == " M one\n"

    assert not ran.exists()


@pytest.mark.external
def test_setup_is_confined_and_agents_cannot_reach_the_directory(project, workers, tmp_path, monkeypatch):
    monkeypatch.setattr(subprocess, "Popen", REAL_POPEN)
    setup = f"touch {tmp_path}/escaped; lib=$TESSERA_CACHE_DEPS/lib; echo 1 > $lib; ln -s $lib linked"
    workspace = {"setup": f"{setup}; mkdir -p build; echo 1 > build/out", "caches": {"deps": "build"}}
    project.write_config(sandbox={"enabled": True}, workspace=workspace)
    workers.task("a", "echo 1 > one")
    workers.work()
    result = attempt(project)
    path = Path(result.stdout.strip())
    workers.sandbox = {"enabled": True}
    workers.workspace = {"caches": {"deps": "build"}}
    workers.task("b")

    workers.work(command=f"echo 2 > build/lib; echo 2 > build/out; echo 2 > {path}/one; touch b")

    assert "Running the setup in the sandbox" in result.stderr
    assert (project.state / "caches/deps/lib").read_text() == "2\n"
    assert shell(project, path, "cat one linked build/out") == "1\n1\n1\n"
    assert not (tmp_path / "escaped").exists()


@pytest.mark.external
def test_a_teardown_without_a_setup_is_confined_too(project, workers, tmp_path, monkeypatch):
    monkeypatch.setattr(subprocess, "Popen", REAL_POPEN)
    project.write_config(sandbox={"enabled": True}, workspace={"teardown": f"touch {tmp_path}/escaped"})
    workers.task("a", "echo 1 > one")
    workers.work()
    path = tried(project)

    project.run("down", "--undo")

    assert (path.exists(), (tmp_path / "escaped").exists()) == (False, False)


def test_a_lead_and_the_web_ui_offer_the_command_which_uses_the_agreed_settings(team, project):
    del project.env["TESSERA_STORE"]
    project.git("switch", "--quiet", "-c", "feature")
    team.set_up(workspace={"setup": SETUP})
    lead = team.lead()
    task_id = lead.change("write one 1", ask_user=True)
    offer = f"tessera try {task_id}"

    status = lead.until(task_id, ASKS)
    assert offer in status
    ui = team.web_ui()
    assert offer in ui.get(f"/admin/team/tasks/{task_id}").text
    assert offer in ui.get(f"/work/reviews/{question_id(status)}").text

    project.write_config(workspace={"setup": "touch unagreed"})
    path = tried(project, task_id[:16])
    assert ((path / "node_modules").exists(), (path / "unagreed").exists()) == (True, False)

    subprocess.run([*TESSERA, "review", "approve", task_id], cwd=path, env=project.env, check=True)
    assert offer not in lead.result(task_id)
    project.git("switch", "--quiet", "main")
    assert offer in lead.result(task_id)
    assert "only reads" in attempt(project, lead.start()).stderr
    assert path.exists()
    project.run("team", "--remove", "--yes")
    assert not path.exists()


def test_changes_on_a_branch_and_in_uncommitted_files_can_be_tried(team, project):
    team.set_up()
    project.write("draft", "mine")
    lead = team.lead()
    on_branch = lead.change("write one 1", branch="export")
    in_files = lead.change("write two 2", uncommitted=True, ask_user=True)

    assert f"tessera try {on_branch}" in lead.result(on_branch)
    lead.until(in_files, ASKS)
    assert shell(project, tried(project, on_branch), "cat one; git diff export; test ! -e draft") == "1\n"
    assert shell(project, tried(project, in_files), "cat draft two; git status --short") == "mine\n2\n"


def test_a_failed_change_is_offered(team, project):
    team.set_up()
    project.store.define_queue(TEAM_QUEUE, max_attempts=1)
    lead = team.lead()
    task_id = lead.change("write one 1", "fail It broke")

    assert f"tessera try {task_id}" in lead.until(task_id, r"\| failed")
    assert (tried(project, task_id) / "one").exists()
