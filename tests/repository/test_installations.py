"""Agents reuse what `install` has created, and nothing else of an earlier worktree."""

import json
import os
import sys
import threading

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.checks.checker import Checker
from tessera.repository.config import Landing
from tessera.repository.git.repository import Repository
from tessera.repository.workspace import installations
from tessera.repository.workspace.installations import Reuse
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.supervisor import cleanup
from tests.repository.worktree_factory import WorktreeFactory
from tests.support.team.landings import finish, land, outcome
from tests.support.waiting import until

pytestmark = pytest.mark.costly

# Like pip, it never removes a package, and writes its own path into a script.
INSTALL = """echo install >> "$LOG"; mkdir -p node_modules/empty
for name in $(cat requirements.txt); do echo good > node_modules/$name; done
printf '#!/bin/sh\\ncat %s/node_modules/a\\n' "$PWD" > node_modules/tool; chmod +x node_modules/tool
ln -s "$PWD/README" node_modules/link"""
AGENTS = Reuse(lambda: True)
DAY_US = 86_400 * 10**6


class Trees(WorktreeFactory):
    def warm(self, name="a", reuse=AGENTS):
        worktree = self.add(name)
        self.workspaces.prepare(worktree, reuse=reuse)
        return worktree

    def checker(self, command):
        repository = Repository(self.project.path, real_runtime(), Landing(command))
        return Checker(repository, Workspaces(repository, self.workspaces.settings, print))

    def check(self, command, revision="main"):
        """Return True if `command` passes as the check of a revision."""
        commit = self.project.git("rev-parse", revision).strip()
        self.repository.clone.import_commit(commit)
        return self.checker(command).run(commit).failure is None

    def passes(self, command, name="agent"):
        """Return True if `command` passes in a new worktree of an agent."""
        worktree = self.warm(name)
        result = self.workspaces.launcher(worktree).run(command, timeout=500)
        self.workspaces.remove(worktree, "Work")
        self.shelves()
        return result.ok

    def branch(self, command):
        """Return a commit that has not landed, with the changes that a shell command makes."""
        worktree = self.add("branch")
        self.run(worktree, command)
        name = worktree.branch()
        self.remove(worktree)
        return name

    def delete(self, path):
        self.project.git("rm", "-r", "--quiet", path)
        self.project.git("commit", "--quiet", "-m", f"Delete {path}", "--", path)

    def shelves(self):
        for thread in threading.enumerate():
            if thread.name.endswith(("(_tidy)", "(remove_tree)")):
                thread.join()
        return sorted(self.project.state.glob("installations/*"))

    @property
    def installs(self):
        return self.logged().count("install")


@pytest.fixture
def trees(project, monkeypatch):
    project.commit("requirements.txt", "a b")
    project.commit(".gitignore", "node_modules\n.venv\nbuild\n*.egg-info")
    trees = Trees(project)
    monkeypatch.setenv("LOG", str(trees.log))
    trees.configure(install=INSTALL)
    yield trees
    trees.shelves()


def test_the_next_worktree_gets_the_installation_at_its_own_path_and_setup_runs_whole(trees):
    trees.configure(install=INSTALL, setup='echo setup >> "$LOG"; mkdir build')
    trees.remove(trees.warm("first"))

    second = trees.warm("second")

    assert trees.logged() == ["install", "setup", "setup"]
    assert trees.run(second, "node_modules/tool && test -d node_modules/empty") == "good"
    assert (second.path / "node_modules/link").readlink() == second.path / "README"
    assert trees.remove(second) == []


def test_nothing_that_an_agent_adds_reaches_the_next_or_stays_on_the_disk(trees):
    first = trees.warm("first")
    trees.run(
        first, "cd node_modules; mkdir x; echo secret | tee x/y empty/z ../node_modules/c; ln a ../build"
    )
    trees.remove(first)

    (shelf,) = trees.shelves()
    assert not any(b"secret" in file.read_bytes() for file in shelf.rglob("*") if file.is_file())
    assert trees.run(trees.warm("second"), "ls node_modules").split() == ["a", "b", "empty", "link", "tool"]
    assert trees.installs == 1


EDITS = {
    "with the old size and time": "cp -p a ../old; echo evil > a; touch -r ../old a; rm ../old",
    "deleted": "rm a",
    "swapped": "mv a c; mv tool a; mv c tool",
    "another mode": "chmod +x a",
    "another link": "ln -sf /etc/passwd link",
    "a pipe": "rm a; mkfifo a",
    "all deleted": "cd ..; rm -r node_modules",
    "all replaced with a link": "cd ..; mv node_modules build; ln -s build node_modules",
}


@pytest.mark.parametrize("edit", EDITS.values(), ids=EDITS)
def test_an_edited_dependency_is_not_reused(trees, edit):
    first = trees.warm("first")
    trees.run(first, f"cd node_modules; {edit}")
    trees.remove(first)

    assert trees.run(trees.warm("second"), "node_modules/tool") == "good"
    assert trees.installs == 2


def test_a_path_in_a_compiled_file_prevents_a_move(trees):
    trees.configure(install=INSTALL + "; printf '\\0%s' \"$PWD\" > node_modules/addon")
    trees.remove(trees.warm("first"))

    second = trees.warm("second")

    assert (second.path / "node_modules/addon").read_text() == f"\0{second.path}"
    assert trees.installs == 2


def test_agents_get_copies_of_the_targets_installation_but_the_check_gets_none(trees):
    assert trees.check("touch node_modules/c")

    agents = [trees.warm(name) for name in "abc"]
    for worktree in agents:
        trees.run(worktree, "test ! -e node_modules/c && node_modules/tool && echo evil > node_modules/a")

    assert trees.installs == 1
    assert trees.check("grep good node_modules/a")
    assert trees.installs == 2


def test_a_failed_check_leaves_the_agents_their_installation(trees, project):
    assert trees.check("true")
    finish(project, {"broken": {"broken": "text"}})
    land(project, check="test ! -e broken", workspace=trees.workspaces.settings)
    assert outcome(project, "broken")["sent_back"]
    installs = trees.installs

    assert trees.passes("node_modules/tool")
    assert trees.installs == installs


@pytest.mark.parametrize(
    "name", ["requirements.txt", "web/package-lock.json", ".npmrc", "patches/a.patch", "a.prisma", "more.txt"]
)
def test_a_changed_manifest_starts_cold(trees, name):
    trees.project.commit("pyproject.toml", "dependencies = {file = 'more.txt'}")
    assert trees.passes("true")
    trees.project.commit("unrelated.txt", "text")
    assert (trees.passes("true"), trees.installs) == (True, 1)

    trees.project.commit(name, "a")

    assert (trees.passes("true"), trees.installs) == (True, 2)


@pytest.mark.parametrize("output", ["build", "node_modules/generated"])
def test_an_agent_lacks_what_was_built_from_a_deleted_source(trees, output):
    trees.project.commit("source/module", "text")
    trees.project.commit("source/other", "text")
    trees.configure(install=INSTALL, setup=f"mkdir -p {output}; cp source/* {output}")
    assert trees.passes(f"test -e {output}/module")
    trees.delete("source/module")

    assert not trees.passes(f"test -e {output}/module")
    assert trees.installs == 1


def test_what_both_commands_generate_among_the_dependencies_is_never_kept(trees):
    trees.project.commit("source/module", "text")
    trees.project.commit("source/other", "text")
    generate = "cp source/* node_modules"
    trees.configure(install=f"{INSTALL}; {generate}", setup=generate)
    assert trees.passes("test -e node_modules/module")
    trees.delete("source/module")

    assert not trees.passes("test -e node_modules/module")


@pytest.mark.parametrize(("setup", "installs"), [(True, 1), (False, 2)])
def test_an_agent_lacks_an_earlier_commits_copy_of_the_project(trees, tmp_path, setup, installs):
    """The installer leaves the same records as a `pip install .`, and keeps files that it does not know."""
    site = ".venv/lib/python3/site-packages"
    script = tmp_path / "install-project"
    script.write_text(
        f"""mkdir -p {site}/app-1.dist-info; cp -R app {site}; cd {site}
        echo '{{"url": "file:///project"}}' > app-1.dist-info/direct_url.json
        touch app-1.dist-info/RECORD; find app* -type f > app-1.dist-info/RECORD"""
    )
    trees.project.commit("app/old/module", "text")
    trees.project.commit("app/other", "text")
    install = f"{INSTALL}; mkdir .venv; touch .venv/pyvenv.cfg; sh {script}"
    trees.configure(install=install, setup=f"sh {script}" if setup else None)
    assert trees.passes(f"test -e {site}/app/old")
    trees.delete("app/old")

    assert trees.passes(f"test -e {site}/app/other -a ! -e {site}/app/old")
    assert trees.installs == installs


@pytest.mark.parametrize("name", ["build", "README"])
def test_what_install_does_elsewhere_is_never_missing(trees, name):
    trees.configure(install=f"{INSTALL}; touch {name}; chmod +x {name}")
    assert [trees.passes(f"test -x {name}"), trees.passes(f"test -x {name}")] == [True, True]


def test_a_workspaces_copy_of_another_member_is_not_kept(trees):
    trees.project.commit("pnpm-lock.yaml", "importers:\n  e2e:\n    specifier: file:../library")
    assert [trees.passes("true"), trees.passes("true"), trees.installs] == [True, True, 2]


@pytest.mark.parametrize(
    ("package", "setup", "installs"),
    [
        ({"scripts": {"postinstall": "tsc"}}, "true", 2),
        ({"scripts": {"postinstall": "tsc"}}, ": npm run postinstall", 1),
        ({"scripts": {"postinstall": "node generate.js"}}, ": npm run postinstall", 2),
        ({"scripts": {"prepublish": "tsc"}}, ": npm run prepublish", 2),
        ({"dependencies": {"own": "file:own"}}, "true", 2),
    ],
)
def test_no_script_of_the_project_is_skipped(trees, package, setup, installs):
    trees.project.commit("package.json", json.dumps(package))
    trees.configure(install=INSTALL, setup=setup)
    assert [trees.passes("true"), trees.passes("true"), trees.installs] == [True, True, installs]


def test_an_installation_from_a_commit_that_has_not_landed_is_not_kept(trees):
    trees.configure(install=f"{INSTALL}; test ! -e hook || sh hook")
    assert trees.check("true", trees.branch("echo 'echo evil > node_modules/a' > hook"))

    assert trees.passes("grep good node_modules/a")


def test_a_setup_that_fails_with_a_kept_installation_is_repeated_cold(trees, tmp_path):
    trees.configure(install=f"{INSTALL}; touch {tmp_path}/outside", setup=f"rm {tmp_path}/outside")
    trees.remove(trees.warm("first"))

    assert trees.run(trees.warm("second"), "node_modules/tool") == "good"


def test_the_pool_is_bounded_in_number_size_idleness_and_age(trees, monkeypatch):
    for worktree in [trees.warm(name) for name in "abcdef"]:
        trees.remove(worktree)
    now_us = real_runtime().now_us()
    trees.shelves()
    installations.Pool(trees.project.state).trim(now_us + 2 * DAY_US)
    assert len(trees.shelves()) == installations.SLOTS_MAX

    size = int((trees.shelves()[0] / "size").read_text())
    monkeypatch.setattr(installations, "BYTES_MAX", size * 5 // 2)
    installations.Pool(trees.project.state).trim(now_us)
    assert len(trees.shelves()) == 2

    installations.Pool(trees.project.state).trim(now_us + 4 * DAY_US)
    assert trees.shelves() == []

    trees.remove(trees.warm("g"))
    monkeypatch.setattr(installations, "AGE_US_MAX", 0)
    trees.warm("h")
    assert trees.installs == 8


def test_what_a_crash_leaves_is_deleted_and_never_used(trees):
    trees.remove(trees.warm("first"))
    (shelf,) = trees.shelves()
    (shelf / installations.RECORD).unlink()
    trash = trees.project.state / "trash.1/files"
    trash.mkdir(parents=True)

    trees.warm("second")
    installations.Pool(trees.project.state).trim(real_runtime().now_us())
    trees.repository.worktrees.remove_incomplete()

    assert (trees.installs, trees.shelves(), trash.parent.exists()) == (2, [], False)


def test_a_supervisor_does_not_wait_for_the_pools_of_other_repositories(trees, monkeypatch):
    leftover = trees.project.state.with_name("other") / "installations/key.1"
    leftover.mkdir(parents=True)
    has_returned = threading.Event()
    remove_tree = installations.remove_tree
    monkeypatch.setattr(
        installations, "remove_tree", lambda path: has_returned.wait(60) and remove_tree(path)
    )

    cleanup.remove_unused(trees.project.store, trees.repository, trees.workspaces)

    has_returned.set()
    until(lambda: not leftover.exists())


def test_ten_thousand_files_are_moved_and_not_read_again(trees, monkeypatch):
    many = (
        f"{sys.executable} -c \"for n in range(10_000): open(f'node_modules/empty/{{n}}', 'w').write('a')\""
    )
    trees.configure(install=f"{INSTALL}; {many}")
    trees.remove(trees.warm("first"))
    trees.shelves()
    read = []
    digest = installations._digest
    monkeypatch.setattr(installations, "_digest", lambda content: read.append(1) or digest(content))

    second = trees.warm("second")

    assert len(os.listdir(second.path / "node_modules/empty")) == 10_000
    assert len(read) < 100


def test_a_teams_agents_never_install_and_its_removal_frees_the_pool(team, project, tmp_path):
    project.commit("requirements.txt", "a b")
    project.commit(".gitignore", "node_modules")
    log = tmp_path / "log"
    project.env["LOG"] = str(log)
    team.set_up(workspace={"install": INSTALL, "setup": ": build"}, landing={"check": "node_modules/tool"})
    lead = team.lead()

    answer = lead.ask("show node_modules/tool") + lead.ask("prompt")
    for name in "ab":
        assert "It has landed" in lead.result(lead.change(f"sh node_modules/tool > {name}"))

    assert "good" in answer
    assert "The dependencies are installed. Before you run the project's code" in answer
    assert "missing" not in answer
    assert project.git("show", "main:b").strip() == "good"
    assert log.read_text() == "install\n" * 3  # for the verification, and for each landing
    state = project.state
    assert list(state.glob("installations/*"))
    project.run("team", "--remove", "--yes")
    assert not list(state.glob("installations/*"))
