"""What a change costs besides the project's own commands: processes, listings and waits."""

import random
from contextlib import suppress
from unittest import mock

import psutil
import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.git import trees
from tessera.repository.git.command import Git
from tessera.repository.git.repository import Repository
from tests.support.team.landings import files, finish, independent
from tests.support.waiting import until

pytestmark = pytest.mark.costly


def test_many_changes_need_one_listing_of_the_files(project, workers):
    finish(project, independent(5))
    with mock.patch.object(Git, "run", autospec=True, side_effect=Git.run) as run:
        workers.land(check="exit 0", gates=True)
    assert len(files(project)) == 5
    assert sum(call.args[1:3] == ("ls-tree", "-rz") for call in run.call_args_list) == 1


def test_a_derived_listing_equals_that_of_git(project):
    rng = random.Random(1)
    clone = Repository(project.path, real_runtime()).clone
    git = clone.git
    commits = [project.git("rev-parse", "main")]
    blobs = [git.text("hash-object", "-w", "--stdin", stdin=text) for text in (b"a", b"b")]
    kinds = [f"{mode} blob {blob}" for mode in ("100644", "100755", "120000") for blob in blobs]
    kinds += ["", f"160000 commit {commits[0]}"]
    for _ in range(20):
        edits = {path: rng.choice(kinds) for path in rng.sample(["a", "a/b", "c d", "é\t", "e/f/g"], 2)}
        tree = trees.edited(git, rng.choice(commits), edits)
        commits.append(git.text("commit-tree", "-m", "Edit", tree))
        uncached = Git(clone.git_dir)
        assert trees.files(git, commits[-1]) == trees.files(uncached, commits[-1])


def test_a_lead_starts_one_python_process_which_ends_with_the_supervisor(team):
    team.set_up(landing={"check": "true"})
    lead = team.lead()
    server = psutil.Process(lead._process.pid)

    def launchers():
        found = []
        for child in server.children():
            with suppress(psutil.Error):
                found += [child] if "lead_requests start" in " ".join(child.cmdline()) else []
        return found

    first = lead.change("await go", "write a a", title="Add a")
    (launcher,) = launchers()
    second = lead.change("await go", "write b b", title="Add b")
    assert launchers() == [launcher]
    assert server not in team.supervisor().parents()

    launcher.kill()
    third = lead.change("await go", "write c c", title="Add c")
    (launcher,) = launchers()
    until(lambda: team.workers("land"), 60)  # before any agent has finished
    (team.sessions / "go").touch()
    assert all("It has landed" in lead.result(each) for each in (first, second, third))

    team.end_supervisor()
    until(lambda: not launcher.is_running(), 60)


def test_an_agents_worker_stays_while_its_change_is_checked(team, tmp_path):
    team.shorten_waits()
    longer_than_idle = f"sleep 3; touch {tmp_path}/checking; until test -e {tmp_path}/go; do sleep 0.05; done"
    team.set_up(landing={"check": longer_than_idle, "preflight": "skip"})
    lead = team.lead()

    task_id = lead.change("write a text")
    until((tmp_path / "checking").exists)

    assert team.workers()
    (tmp_path / "go").touch()
    assert "It has landed" in lead.result(task_id)
